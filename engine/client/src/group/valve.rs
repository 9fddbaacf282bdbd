//! A *valve* holds back the commands that this process sends to one group, and keeps their order.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use machine::call::CallAnswer;
use machine::call::completion::{Completer, Completion, completion};

use super::{Group, Identity};
use crate::link::{Sending, lock};

/// A valve opens early at this many commands or bytes. A node takes such a burst within its deadline.
const COMMANDS_MAX: usize = 65_536;
const BYTES_MAX: usize = 32 << 20;

/// The closed valves of the process, and their number.
static CLOSED: Mutex<BTreeMap<Identity, Held>> = Mutex::new(BTreeMap::new());
static COUNT: AtomicUsize = AtomicUsize::new(0);

#[derive(Default)]
struct Held {
    commands: Vec<(Sending, Completer<CallAnswer>)>,
    bytes: usize,
}

impl Group {
    /// Closes its valve until `end` is ready. A valve that is closed already keeps its own end.
    pub(crate) fn close_valve(&self, end: impl Future<Output = ()> + Send + 'static) {
        match lock(&CLOSED).entry(self.identity()) {
            Entry::Vacant(place) => _ = (place.insert(Held::default()), COUNT.fetch_add(1, Relaxed)),
            Entry::Occupied(_) => return,
        }
        let group = self.clone();
        self.tasks().spawn(async move {
            end.await;
            group.open_valve();
        });
    }

    /// Sends a request, unless it is a command and the valve is closed.
    #[inline]
    pub(super) fn call_in_turn(&self, request: Sending) -> Completion<CallAnswer> {
        if request.is_write && COUNT.load(Acquire) > 0 {
            self.call_at_valve(request)
        } else {
            self.link.call(request)
        }
    }

    #[cold]
    fn call_at_valve(&self, command: Sending) -> Completion<CallAnswer> {
        let mut closed = lock(&CLOSED);
        let Some(held) = closed.get_mut(&self.identity()) else {
            drop(closed);
            return self.link.call(command);
        };
        let (caller, answer) = completion();
        held.bytes += command.bytes.len();
        held.commands.push((command, caller));
        if held.commands.len() >= COMMANDS_MAX || held.bytes >= BYTES_MAX {
            drop(closed);
            self.open_valve();
        }
        answer
    }

    /// Opens the valves of all groups behind its link, whose node is about to stop.
    #[doc(hidden)]
    pub fn open_all_valves(&self) {
        let closed =
            Vec::from_iter(lock(&CLOSED).keys().copied().filter(|(link, _)| *link == self.identity().0));
        closed.into_iter().for_each(|(_, id)| Group { id, ..self.clone() }.open_valve());
    }

    /// Sends the held commands. It keeps the lock meanwhile, so that no later command passes them.
    fn open_valve(&self) {
        let mut closed = lock(&CLOSED);
        let Some(Held { commands, .. }) = closed.remove(&self.identity()) else { return };
        let sent =
            Vec::from_iter(commands.into_iter().map(|(command, caller)| (self.link.call(command), caller)));
        COUNT.fetch_sub(1, Release);
        drop(closed);
        self.tasks().spawn(async move {
            for (answer, caller) in sent {
                if let Some(answer) = answer.await {
                    caller.complete(answer);
                }
            }
        });
    }
}
