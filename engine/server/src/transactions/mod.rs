//! The coordinator of transactions over several groups, without I/O. docs/internals/transactions.md draws the protocol.
//!
//! A [`Transaction`] is a function that awaits the answers to its steps. Its shard polls it, and carries out its [`Output`]s.
//!
//! | file | holds |
//! |---|---|
//! | `item.rs` | a client's request, and which requests a transaction can carry |
//! | `link.rs` | the rounds of steps and answers, and the grants |
//! | `attempts.rs` | from requests to replies, and what follows an attempt that fails |
//! | `running.rs` | the passes of an attempt, and its fetches |
//! | `commit.rs` | Prepare, Commit and recovery |
//! | `ranking.rs` | the order of published messages |
//! | `moment.rs` | the moment of a backup |
//! | `moving.rs` | a step of a slot move |

mod attempts;
mod commit;
mod item;
mod link;
mod moment;
mod moving;
mod ranking;
mod running;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use net::ranges::RangeVersion;
use raft::{GroupId, Time};
use redis::activity::CallStatistics;
use redis::channels::{Rank, Receivers};
use redis::cross_group::{Grant, Step, StepAction, TransactionId};
use redis::notice::Tuning;
use redis::{Decider, Ranges};

pub(crate) use item::{Company, Item};
pub(crate) use link::{Link, StepId};
use node::members::Table;
use node::request::files::{ClientId, FilesRequest};
use node::request::{Kind, Outcome, ReplyTo, Ticket};

/// What the shard is to do for its transactions.
pub(crate) enum Output {
    /// Send a step, and give its answer to [`Link::hear`].
    Step(StepId, Kind, RangeVersion, Vec<u8>),
    /// The same for a request to this node's store.
    Store(FilesRequest),
    /// Answer the question for a moment.
    Reply(ReplyTo, Vec<u8>),
    /// Answer a request.
    Answer(Ticket, Outcome, Vec<u8>),
    /// Give a request back to its connection. It has had no effect.
    Back(Item),
    /// Send an encoded broadcast.
    Published(Vec<u8>),
    /// Count the calls of scripts.
    Calls(Box<CallStatistics>),
    /// Count a transaction that begins anew.
    Retried,
}

/// Looks up the text of a script by its name.
pub(crate) type Texts = Box<dyn Fn(&[u8; 40]) -> Option<Arc<[u8]>>>;

/// What the transactions of one shard share.
pub(crate) struct Coordinator {
    /// The ranges that new attempts go by.
    pub(crate) ranges: RefCell<Ranges>,
    /// The version of the table, while this shard leads the group that gives slots away. A step of another version ends.
    pub(crate) moves_for: Cell<Option<u64>>,
    /// A longer body travels in pieces.
    piece_bytes: usize,
    /// Passes may guess.
    pub(crate) fetches_ahead: bool,
    texts: Texts,
    pub(crate) receivers: Option<Arc<dyn Receivers>>,
    pub(crate) tuning: Cell<Tuning>,
    pub(crate) now: Cell<Time>,
    /// One of them has lately ended well, so those that lose their locks try again until this time.
    pub(crate) patient_until: Cell<Time>,
    /// Clients cache keys, so replies wait for the Commits, which invalidate those.
    pub(crate) has_caches: Cell<bool>,
    pub(crate) outputs: RefCell<Vec<Output>>,
    /// The rank of the next messages that a transaction publishes.
    pub(crate) next_rank: Cell<Rank>,
    last_nonce: Cell<u64>,
    /// The compiled scripts. A pass takes one set, and compiles its own if none is left.
    #[expect(clippy::vec_box, reason = "they are large, and move with each pass")]
    deciders: RefCell<Vec<Box<Decider>>>,
    /// The libraries that were borrowed last, behind their digest.
    libraries: RefCell<(u64, Rc<[u8]>)>,
    /// For each group: the ids of the commits that all their groups have.
    forgettable: RefCell<BTreeMap<GroupId, Vec<u8>>>,
}

impl Coordinator {
    /// `seed` differs from that of every other coordinator, also of earlier starts.
    pub(crate) fn new(ranges: Ranges, seed: u64, piece_bytes: usize, texts: Texts) -> Coordinator {
        Coordinator {
            ranges: RefCell::new(ranges),
            moves_for: Cell::new(None),
            piece_bytes,
            fetches_ahead: true,
            texts,
            receivers: None,
            tuning: Cell::default(),
            now: Cell::new(Time(0)),
            patient_until: Cell::new(Time(0)),
            has_caches: Cell::new(false),
            outputs: RefCell::default(),
            next_rank: Cell::new(Rank { group: 0, term: 0, number: 0 }),
            last_nonce: Cell::new(seed >> 1),
            deciders: RefCell::default(),
            libraries: RefCell::default(),
            forgettable: RefCell::default(),
        }
    }

    fn put(&self, output: Output) {
        self.outputs.borrow_mut().push(output);
    }

    fn send(&self, ticket: StepId, step: &Step<'_>, version: RangeVersion) {
        self.put(Output::Step(
            ticket,
            if step.is_write() { Kind::Write } else { Kind::Read },
            version,
            step.to_vec(),
        ));
    }

    /// Sends a step whose answer is dropped.
    pub(crate) fn tell(&self, group: GroupId, id: TransactionId, action: StepAction<'_>) {
        self.send(StepId::dropped(group), &Step::new(id, action), RangeVersion::ANY);
    }

    /// Takes an answer that no transaction awaits any more. A grant in it is given back.
    pub(crate) fn hear_late(&self, ticket: StepId, answer: &[u8]) {
        if let Some((grant, _)) = Grant::split(answer).filter(|_| ticket.number != 0) {
            self.tell(ticket.group, grant.id, StepAction::Release { grant: 0 });
        }
    }

    /// Has the groups forget the commits that no later Commit has named.
    pub(crate) fn forget_commits(&self) {
        for (group, ids) in self.forgettable.take() {
            self.tell(
                group,
                TransactionId::default(),
                StepAction::Forget { is_recovery: false, forgotten: &ids },
            );
        }
    }
}

/// The work of one transaction.
pub(crate) struct Transaction(Pin<Box<dyn Future<Output = ()>>>);

impl Transaction {
    /// Carries out requests as one. It lets go of its other locks when it has waited for one for `patience`.
    pub(crate) fn of(link: Rc<Link>, items: Vec<Item>, patience: Duration) -> Transaction {
        Transaction(Box::pin(async move { attempts::coordinate(&link, items, patience).await }))
    }

    /// Ends the transaction of another coordinator.
    pub(crate) fn recovery(link: Rc<Link>, groups: Vec<GroupId>, is_committed: bool) -> Transaction {
        Transaction(Box::pin(async move { commit::recover(&link, &groups, is_committed).await }))
    }

    /// Has all groups of this node saved at one moment, and their files kept for a client.
    pub(crate) fn moment(link: Rc<Link>, client: ClientId, to: ReplyTo) -> Transaction {
        Transaction(Box::pin(async move { moment::take(&link, client, to).await }))
    }

    /// Takes the next step of the table's slot move.
    pub(crate) fn slot_move(link: Rc<Link>, table: Arc<Table>) -> Transaction {
        Transaction(Box::pin(async move { moving::advance(&link, &table).await }))
    }

    /// Goes on as far as it can. `None`: it has ended.
    pub(crate) fn advance(mut self) -> Option<Transaction> {
        self.0.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending().then_some(self)
    }
}
