//! What a request needs of a group's locks.

use net::steps::Claim;

use super::command::{Call, Command};
use super::wait::WaiterAction;
use crate::base::hash::sip13;
use crate::data::rdb::REPLAY;
use crate::spec::{Flag, Registry, Spec, Specs, Touches};

/// The number by which a key is locked. Logs depend on it.
#[inline]
pub fn lock_number(db: u8, key: &[u8]) -> u64 {
    sip13(key) ^ u64::from(db)
}

impl Command<'_> {
    /// The claim of a plain request. `None`: it passes all locks.
    #[doc(hidden)]
    pub fn claim(&self) -> Option<Claim> {
        let mut claim = Claim { is_shared: !self.is_write() && !self.is_run(), ..Claim::default() };
        match self {
            Command::Unwatch { .. } | Command::Stage(_) | Command::Shift { .. } | Command::Answer { .. } => {
                return None;
            }
            Command::Wait(wait) if !matches!(wait.step, WaiterAction::Attempt(..)) => return None,
            Command::Run(call) if call.is_named("script") => return None,
            Command::Flush
            | Command::Scan { .. }
            | Command::Keys { .. }
            | Command::RandomKey { .. }
            | Command::DbSize
            | Command::SlotLen { .. }
            | Command::SlotKeys { .. }
            | Command::Staged { .. } => claim.is_whole = true,
            _ => self.for_each_call(|call| claim.is_whole |= call.reaches_all()),
        }
        self.for_each_key(|db, key| claim.numbers.push(lock_number(db, key)));
        Some(claim)
    }
}

impl Spec {
    /// Whether a command that groups carry out uses more than the keys among these arguments, without being a script.
    pub(crate) fn reaches_all(&self, args: &[&[u8]]) -> bool {
        match self.touches {
            Touches::AnyKey(has_pattern) => has_pattern(args).is_some(),
            _ if self.has(Flag::NoMandatoryKeys) || self.has(Flag::PubSub) => false,
            _ => self.keys.places(args).next().is_none() || self.name == "clusterscan",
        }
    }
}

impl Call<'_> {
    /// Whether its command has a name.
    #[doc(hidden)]
    pub fn is_named(&self, name: &str) -> bool {
        Registry::spec(self.number).is_some_and(|spec| spec.name == name)
    }

    /// Whether it runs a script or a function. Only those may be called with keys or without, and not from a script.
    #[doc(hidden)]
    pub fn runs_script(&self) -> bool {
        Registry::spec(self.number)
            .is_some_and(|spec| spec.has(Flag::NoMandatoryKeys) && spec.has(Flag::NoScript))
    }

    /// Whether it is a read whose reply changes with each millisecond or second.
    #[doc(hidden)]
    pub fn tells_time(&self) -> bool {
        Registry::spec(self.number)
            .is_some_and(|spec| matches!(spec.name, "ttl" | "pttl" | "httl" | "hpttl" | "xpending" | "xinfo"))
    }

    /// Whether it uses more than the keys among its arguments, without being a script.
    #[doc(hidden)]
    pub fn reaches_all(&self) -> bool {
        Registry::spec(self.number).is_some_and(|spec| match spec.keys.is_one() {
            true => matches!(spec.name, REPLAY | "clusterscan"),
            false => {
                let args = self.words();
                Registry::called(self.number, &args).unwrap_or(spec).reaches_all(&args)
            }
        })
    }
}

impl<'a> Command<'a> {
    /// Decodes a request without what tells its leader about its client.
    #[doc(hidden)]
    pub fn unwrapped(mut bytes: &'a [u8]) -> Option<Command<'a>> {
        loop {
            match Command::decode(bytes).ok()? {
                Command::Restricted { command, .. } | Command::Monitored { command } => bytes = command,
                command => return Some(command),
            }
        }
    }

    /// Whether it asks for a number of keys. A script may do so too, which only its run tells.
    #[doc(hidden)]
    pub fn counts_keys(&self) -> bool {
        let mut counts = matches!(self, Command::DbSize | Command::SlotLen { .. });
        self.for_each_call(|call| counts |= call.is_named("dbsize"));
        counts
    }

    /// Names each of its calls. The forms of release 0.1 have none.
    #[doc(hidden)]
    pub fn for_each_call(&self, mut name: impl FnMut(&Call<'a>)) {
        match self.with_limits().0 {
            Command::Call(call) | Command::Run(call) => name(call),
            Command::Batch(batch) | Command::Exec { batch, .. } => batch.calls().for_each(|call| name(&call)),
            Command::Wait(wait) => {
                if let WaiterAction::Attempt(_, call) = &wait.step {
                    name(call);
                }
            }
            _ => {}
        }
    }
}
