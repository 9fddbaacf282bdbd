//! Leases, and their renewal in the background.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{Either, select};
use machine::Key;
use machine::call::completion::{Completer, Completion, completion};
use machine::call::token_floor;
use serde_bytes::ByteBuf;

use super::command::{Clause, Commit, Pair};
use super::machine::{Found, Question};
use super::{Answer, Batch, Map, MapError, MapMachine, Router, bytes, wrong_answer};
use crate::group::Handle;
use crate::link::lock;

/// A shorter lease would be renewed all the time, and lost in every election.
const TIME_MIN: Duration = Duration::from_millis(100);
/// A longer one counts as this long: a century.
const TIME_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The pause between two looks whether all keys of a revoked lease are gone.
const SWEEP_PAUSE: Duration = Duration::from_millis(5);
/// No log has so high an index, and the microseconds since 1970 have been higher since 1979.
const TIMED_REVISION_MIN: u64 = 1 << 48;

/// A program's claim to be alive. It is renewed in the background, three times within its time, and revoked when it is dropped.
/// Without a renewal it ends after its time. The keys that were put with it are deleted then.
pub struct Lease {
    pub(super) handle: Handle<MapMachine>,
    id: u64,
    pub(super) floor: Floor,
    holding: Arc<Mutex<Holding>>,
    /// Dropping it ends the renewals.
    renewals: Option<Completer<()>>,
}

/// The [floor of the tokens](token_floor) as a group has it. It tells a cluster from those that are restored from it.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Floor(Option<ByteBuf>);

impl Floor {
    pub(super) async fn read(handle: &Handle<MapMachine>) -> Result<Floor, MapError> {
        match handle.query(&Question::Get(bytes(token_floor::KEY))).await? {
            Found::Value(value) => Ok(Floor(value)),
            _ => Err(wrong_answer()),
        }
    }

    /// The token of a lease. The revisions of a growing map are times, as floors are, and so need none.
    pub(super) fn token(&self, lease: u64) -> u64 {
        if lease >= TIMED_REVISION_MIN {
            return lease;
        }
        token_floor::of(self.0.as_ref().map(|value| &value[..])).saturating_add(lease)
    }

    /// What a command requires to take effect only under this floor.
    pub(super) fn condition(&self) -> Pair {
        (bytes(token_floor::KEY), self.0.clone())
    }

    fn command(&self, clause: Clause) -> Commit {
        Commit { required: vec![self.condition()], ..Commit::of(clause) }
    }
}

#[derive(Default)]
struct Holding {
    /// The lease surely lives until then, by this program's clock. Zero: it is lost.
    until: Duration,
    /// They are dropped when it is lost.
    waiting: Vec<Completer<()>>,
}

impl Map {
    /// Grants a lease for this time, which is at least 0.1 s. In a map that is spread, it is for keys of the first range.
    pub fn lease(&self, time: Duration) -> Answer<Lease> {
        self.lease_beside("", time)
    }

    /// [`Map::lease`] for the keys of the range that has `key`.
    pub fn lease_beside(&self, key: impl AsRef<[u8]>, time: Duration) -> Answer<Lease> {
        grant(self.group_of(key.as_ref()).clone(), time, Vec::new())
    }

    /// Gives a key a value until a lease ends, and returns the revision. A later plain put frees the key from the lease.
    pub fn put_leased(
        &self,
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        lease: &Lease,
    ) -> Answer<u64> {
        let written = self.write(Batch::new().put(key, value).lease(lease));
        Answer::new(async move { written.await?.ok_or(MapError::LeaseLost) })
    }
}

/// The part of a lease's time on which its holder counts. The rest covers clocks that differ in speed.
fn sure_part(time: Duration) -> Duration {
    time - time / 100
}

/// Grants a lease with some keys. That happens in the background, so that a caller which gives up leaves no lease behind.
pub(super) fn grant(handle: Handle<MapMachine>, time: Duration, changes: Vec<Pair>) -> Answer<Lease> {
    let (tasks, time) = (handle.group().tasks(), time.clamp(TIME_MIN, TIME_MAX));
    let millis = (time + tasks.rounding()).as_nanos().div_ceil(1_000_000);
    let millis = u64::try_from(millis).expect("it is clamped");
    let time = sure_part(time);
    let ((caller, lease), (renewals, dropped)) = (completion(), completion());
    tasks.clone().spawn(async move {
        let mut until = tasks.now() + time;
        let granted = async {
            let mut floor = Floor::default();
            let id = loop {
                match handle
                    .write(None, &Commit { changes: changes.clone(), ..floor.command(Clause::Grant(millis)) })
                    .await?
                {
                    (id, true) => break id,
                    (_, false) => floor = Floor::read(&handle).await?,
                }
            };
            // The lease of a lock is lost with its key.
            let mut renewal = floor.command(Clause::Renew(id));
            renewal.clauses.extend(
                changes
                    .iter()
                    .map(|(prefix, _)| Clause::Revision(bytes([prefix, &id.to_key()[..]].concat()), id)),
            );
            // A grant that has waited for a leader has little of its time left, as far as this program knows.
            if tasks.now() + time / 2 > until {
                until = tasks.now() + time;
                handle.urgent().propose(&renewal).await?.then_some(()).ok_or(MapError::LeaseLost)?;
            }
            Ok((id, floor, renewal))
        };
        let (id, floor, renewal) = match granted.await {
            Ok(granted) => granted,
            Err(error) => return caller.complete(Err(error)),
        };
        let holding = Arc::new(Mutex::new(Holding { until, waiting: Vec::new() }));
        caller.complete(Ok(Lease {
            handle: handle.clone(),
            id,
            floor,
            holding: Arc::clone(&holding),
            renewals: Some(renewals),
        }));
        select::<Completion<()>, _>(dropped, pin!(renew(&handle, &renewal, time, &holding))).await;
        *lock(&holding) = Holding::default();
    });
    Answer::new(async move { lease.await.unwrap_or(Err(MapError::LeaseLost)) })
}

/// Renews a lease until it is lost. Its time counts from the sending of a renewal, so this program gives up before the group does.
async fn renew(handle: &Handle<MapMachine>, command: &Commit, time: Duration, holding: &Mutex<Holding>) {
    let tasks = handle.group().tasks();
    loop {
        let until = lock(holding).until;
        tasks.until(until.saturating_sub(time * 2 / 3)).await;
        let sent = tasks.now();
        let renewal = async { handle.urgent().propose(command).await };
        match select(pin!(tasks.until(until)), pin!(renewal)).await {
            Either::Right((Ok(true), _)) => {
                let mut holding = lock(holding);
                if tasks.now() >= holding.until {
                    return;
                }
                holding.until = sent + time;
            }
            Either::Right((Err(_), _)) => tasks.back_off().await,
            _ => return,
        }
    }
}

impl Lease {
    /// Its id: the revision at which it was granted.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Whether it may have ended, as no renewal has succeeded in time. That is final.
    pub fn is_lost(&self) -> bool {
        self.handle.group().tasks().now() >= lock(&self.holding).until
    }

    /// Waits until it is lost or dropped.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let ((waiter, lost), mut holding) = (completion(), lock(&self.holding));
        if !holding.until.is_zero() {
            holding.waiting.retain(Completer::is_awaited);
            holding.waiting.push(waiter);
        }
        async move { lost.await.unwrap_or_default() }
    }

    /// The same, and it is lost as soon as `sign` has come.
    pub(super) fn lost_with<F: Future<Output = ()> + Send>(
        &self,
        sign: F,
    ) -> impl Future<Output = ()> + Send + use<F> {
        let (lost, holding) = (self.lost(), Arc::clone(&self.holding));
        async move {
            select(pin!(lost), pin!(sign)).await;
            *lock(&holding) = Holding::default();
        }
    }

    /// Ends it as dropping it does, and says when that is done.
    pub fn revoke(mut self) -> Answer<()> {
        self.end()
    }

    /// Stops renewing it, so that it ends after its time. This gives keys a time to live.
    pub fn abandon(mut self) {
        self.renewals = None;
    }

    fn end(&mut self) -> Answer<()> {
        self.renewals = None;
        let revoked = self.handle.propose(&self.floor.command(Clause::Revoke(self.id)));
        let (handle, id) = (self.handle.clone(), self.id);
        Answer::new(async move {
            let mut is_over = revoked.await? || Router::of(handle.group()).is_none();
            // The other ranges of a growing map delete its keys in the background.
            while !is_over {
                let Found::Ended(leases) = handle.query(&Question::Ended(id)).await? else {
                    return Err(wrong_answer());
                };
                is_over = leases.first() != Some(&id);
                if !is_over {
                    let tasks = handle.group().tasks();
                    tasks.until(tasks.now() + SWEEP_PAUSE).await;
                }
            }
            Ok(())
        })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.renewals.is_some() {
            drop(self.end());
        }
    }
}

impl std::fmt::Debug for Lease {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Lease").field("id", &self.id).field("is_lost", &self.is_lost()).finish()
    }
}
