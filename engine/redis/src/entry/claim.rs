//! What a request or a transaction needs of a group's locks.

use smallvec::SmallVec;

use super::command::{Call, Command};
use super::wait::WaiterAction;
use crate::base::hash::sip13;
use crate::base::pack::{self, Pack};
use crate::data::rdb::REPLAY;
use crate::spec::{Flag, Registry, Spec, Specs, Touches};

/// The number by which a key is locked. Logs depend on it.
#[inline]
pub fn lock_number(db: u8, key: &[u8]) -> u64 {
    sip13(key) ^ u64::from(db)
}

/// Some keys of a group, or the whole group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// They are only read.
    pub is_shared: bool,
    /// It covers all keys, and the functions.
    pub is_whole: bool,
    /// The [numbers](lock_number) of the keys.
    pub numbers: SmallVec<[u64; 4]>,
}

impl Claim {
    /// The claim of a plain request. `None`: it passes all locks.
    pub fn of(command: &Command<'_>) -> Option<Claim> {
        let mut claim = Claim { is_shared: !command.is_write() && !command.is_run(), ..Claim::default() };
        match command {
            Command::Unwatch { .. } | Command::Stage(_) | Command::Shift { .. } => return None,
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
            _ => command.for_each_call(|call| claim.is_whole |= call.reaches_all()),
        }
        command.for_each_key(|db, key| claim.numbers.push(lock_number(db, key)));
        Some(claim)
    }

    /// Whether it names nothing.
    pub fn is_empty(&self) -> bool {
        !self.is_whole && self.numbers.is_empty()
    }

    /// Adds another claim to a sorted one.
    pub fn add(&mut self, other: &Claim) {
        self.is_whole |= other.is_whole;
        // A script that waits for its keys adds one at a time.
        if let [number] = other.numbers[..] {
            return self
                .numbers
                .binary_search(&number)
                .err()
                .into_iter()
                .for_each(|at| self.numbers.insert(at, number));
        }
        self.numbers.extend_from_slice(&other.numbers);
        self.numbers.sort();
        self.numbers.dedup();
    }

    /// Whether it excludes another claim. Its own numbers are [sorted](Claim::add).
    pub fn excludes(&self, other: &Claim) -> bool {
        let shares_key = || other.numbers.iter().any(|number| self.numbers.binary_search(number).is_ok());
        !(self.is_shared && other.is_shared) && (self.is_whole || other.is_whole || shares_key())
    }

    /// Appends its bytes.
    pub fn put(&self, out: &mut Vec<u8>) {
        pack::put_numbers(out, [self.is_shared.into(), self.is_whole.into(), 8 * self.numbers.len() as u64]);
        self.numbers.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
    }

    /// Reads what [`Claim::put`] wrote.
    pub fn take(pack: &mut Pack<'_>) -> Option<Claim> {
        let (is_shared, is_whole) = (pack.flag()?, pack.flag()?);
        let numbers = pack.next()?.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        Some(Claim { is_shared, is_whole, numbers })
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
