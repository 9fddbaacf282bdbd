//! What a replica applies to: the user's machine, or in group 0 the node directory. Whatever it does, the node goes on: where nobody
//! knows any more what a machine's state is, its group stops here, and no other.

mod storage;

use raft::{EntryId, GroupId};
use snapshot::caught;

pub(super) use storage::FlushEnd;

use crate::members::Members;
use crate::state_machine::{AnyMachine, Applied, StateMachine};

/// So much is kept of what a panic says.
const REASON_CHARS_MAX: usize = 400;

/// The machine of one replica. Shards do not know its type: so they are compiled once, with this crate, and not anew with each
/// program that brings a machine of its own.
pub(crate) enum Machine {
    /// A group that holds the user's state.
    User(AnyMachine),
    /// Group 0.
    Members(Members),
    /// The group has stopped on this node. What the machine held is dropped: it is never read, saved or sent.
    Stopped(Stop),
}

/// Why a group has stopped on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    /// The entry that could not be applied, if one is to blame.
    pub(crate) entry: Option<EntryId>,
    /// One line for people.
    pub(crate) reason: String,
}

impl Machine {
    /// A fresh machine for `group`. The directory's is filled when it is known how the cluster formed.
    pub(crate) fn new(group: GroupId, user: impl FnOnce(GroupId) -> AnyMachine) -> Machine {
        if group == GroupId(0) { Machine::Members(Members::default()) } else { Machine::User(user(group)) }
    }

    /// The user's machine, in all other groups.
    #[cfg(feature = "simulation")]
    pub(crate) fn user(&mut self) -> Option<&mut dyn StateMachine> {
        match self {
            Machine::User(machine) => Some(&mut **machine),
            Machine::Members(_) | Machine::Stopped(_) => None,
        }
    }

    /// The node directory, in group 0.
    pub(crate) fn members(&self) -> Option<&Members> {
        match self {
            Machine::Members(members) => Some(members),
            Machine::User(_) | Machine::Stopped(_) => None,
        }
    }

    /// Why the group has stopped here, if it has.
    pub(crate) fn stop(&self) -> Option<&Stop> {
        match self {
            Machine::Stopped(stop) => Some(stop),
            Machine::User(_) | Machine::Members(_) => None,
        }
    }

    /// Has the machine do something that may change its state. `None`: the group has stopped, maybe by this, as nobody knows what a
    /// machine holds that panicked halfway.
    pub(crate) fn change<R>(&mut self, change: impl FnOnce(&mut dyn StateMachine) -> R) -> Option<R> {
        let machine: &mut dyn StateMachine = match self {
            Machine::User(machine) => &mut **machine,
            Machine::Members(members) => members,
            Machine::Stopped(_) => return None,
        };
        match caught(|| change(machine)) {
            Ok(result) => Some(result),
            Err(panic) => {
                self.stops(None, &format!("the state machine panicked: {panic}"));
                None
            }
        }
    }

    /// Asks the machine for something that changes nothing. `None`: it panicked, or the group has stopped.
    pub(crate) fn look<R>(&self, look: impl FnOnce(&dyn StateMachine) -> R) -> Option<R> {
        let machine: &dyn StateMachine = match self {
            Machine::User(machine) => &**machine,
            Machine::Members(members) => members,
            Machine::Stopped(_) => return None,
        };
        caught(|| look(machine)).ok()
    }

    /// Applies a command. False: it is not applied, and the group has stopped for that.
    pub(super) fn apply(&mut self, entry: EntryId, command: &[u8], reply: &mut Vec<u8>) -> bool {
        let applied = self.change(|machine| machine.apply(entry, command, reply));
        if applied == Some(Applied::Unknown) && !runtime::mutant!("apply.unknown_is_skipped") {
            self.stops(Some(entry), "the state machine does not know the command");
        }
        self.blame(entry)
    }

    /// If the group has stopped just now, it was for `entry`. False: it has.
    fn blame(&mut self, entry: EntryId) -> bool {
        let Machine::Stopped(stop) = self else { return true };
        stop.entry = Some(entry);
        false
    }

    /// The group stops here.
    pub(super) fn stops(&mut self, entry: Option<EntryId>, reason: &str) {
        let plain = |char: char| if char.is_control() { ' ' } else { char };
        let reason = reason.chars().take(REASON_CHARS_MAX).map(plain).collect();
        let before = std::mem::replace(self, Machine::Stopped(Stop { entry, reason }));
        let _panicked = caught(|| drop(before));
    }
}

#[cfg(test)]
mod tests {
    use raft::{Index, Term};

    use super::*;
    use crate::state_machine::{RestoreError, Simple, SimpleMachine};

    /// Says what it was told last; "boom" is too much for it.
    #[derive(Default)]
    struct Touchy(Vec<u8>);

    impl SimpleMachine for Touchy {
        fn apply(&mut self, command: &[u8], reply: &mut Vec<u8>) {
            reply.extend(b"half");
            assert!(command != b"boom", "\"boom\"\nis too much");
            self.0 = command.to_vec();
        }
        fn query(&self, query: &[u8], reply: &mut Vec<u8>) {
            assert!(query != b"boom", "that is no question");
            reply.extend(&self.0);
        }
        fn save(&self, _out: &mut Vec<u8>) {}
        fn restore(&mut self, _bytes: &[u8]) -> Result<(), RestoreError> {
            Ok(())
        }
    }

    #[test]
    fn a_panic_stops_the_machine_if_it_may_have_changed() {
        let mut machine = Machine::new(GroupId(1), |_| Box::new(Simple::from(Touchy::default())));
        let id = |index| EntryId::new(Term(1), Index(index));
        let mut reply = Vec::new();
        assert!(machine.apply(id(1), b"calm", &mut reply));
        assert_eq!(machine.look(|machine| machine.query(b"boom", &mut reply)), None);
        assert!(machine.look(|machine| machine.query(b"", &mut reply)).is_some(), "only that query fails");
        assert!(reply.ends_with(b"calm"));
        assert!(!machine.apply(id(2), b"boom", &mut reply));
        let reason = "the state machine panicked: \"boom\" is too much".to_owned();
        assert_eq!(machine.stop(), Some(&Stop { entry: Some(id(2)), reason }));
        assert!(machine.look(|_| ()).is_none() && machine.change(|_| ()).is_none());
    }
}
