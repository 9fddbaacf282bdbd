//! Redis's requests in the engine's [transactions](node::transactions), without I/O.
//!
//! | file | holds |
//! |---|---|
//! | `item.rs` | a client's request, and which requests a transaction can carry |
//! | `attempts.rs` | from requests to replies, and what follows an attempt that fails |
//! | `passes.rs` | the passes of an attempt, and its fetches |
//! | `ranking.rs` | the order of published messages |
//! | `cargo.rs` | what Redis adds to a [slot move](node::moves) |

mod attempts;
mod cargo;
mod item;
pub(crate) mod passes;
mod ranking;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use raft::Time;
use redis::Decider;
use redis::activity::CallStatistics;
use redis::channels::{Rank, Receivers};
use redis::notice::Tuning;

pub(crate) use cargo::Keys;
pub(crate) use item::{Company, Item};
use node::request::files::{ClientId, FilesRequest};
use node::request::{Outcome, ReplyTo, Ticket};
use node::transactions::{Link, moment};

/// What the shard is to do for its transactions, once it has sent their steps.
pub(crate) enum Output {
    /// Send a request to this node's store, whose answer is that of a step.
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

impl Output {
    /// The ticket of the request that it ends, if it ends one.
    pub(crate) fn ticket_mut(&mut self) -> Option<&mut Ticket> {
        if let Output::Answer(to, ..) | Output::Back(Item { to, .. }) = self { Some(to) } else { None }
    }
}

/// Looks up the text of a script by its name.
pub(crate) type Texts = Box<dyn Fn(&[u8; 40]) -> Option<Arc<[u8]>>>;

/// What the transactions of one shard share beside its coordinator.
pub(crate) struct Context {
    /// Passes may guess.
    pub(crate) fetches_ahead: bool,
    texts: Texts,
    pub(crate) receivers: Option<Arc<dyn Receivers>>,
    pub(crate) tuning: Cell<Tuning>,
    /// One of them has lately ended well, so those that lose their locks try again until this time.
    pub(crate) patient_until: Cell<Time>,
    /// Commands that went to their groups have lately had to borrow after all. None is sent before this time.
    borrows_until: Cell<Time>,
    /// Clients cache keys, so replies wait for the Commits, which invalidate those.
    pub(crate) has_caches: Cell<bool>,
    pub(crate) outputs: RefCell<Vec<Output>>,
    /// The rank of the next messages that a transaction publishes.
    pub(crate) next_rank: Cell<Rank>,
    /// The compiled scripts. A pass takes one set, and compiles its own if none is left.
    #[expect(clippy::vec_box, reason = "they are large, and move with each pass")]
    deciders: RefCell<Vec<Box<Decider>>>,
    /// Each pass that may wait holds a clone.
    pub(crate) waiting_passes: Rc<()>,
    /// The libraries that were borrowed last, behind their digest.
    libraries: RefCell<(u64, Rc<[u8]>)>,
}

impl Context {
    pub(crate) fn new(texts: Texts) -> Context {
        Context {
            fetches_ahead: true,
            texts,
            receivers: None,
            tuning: Cell::default(),
            patient_until: Cell::new(Time(0)),
            borrows_until: Cell::new(Time(0)),
            has_caches: Cell::new(false),
            outputs: RefCell::default(),
            next_rank: Cell::new(Rank { group: 0, term: 0, number: 0 }),
            deciders: RefCell::default(),
            waiting_passes: Rc::default(),
            libraries: RefCell::default(),
        }
    }

    fn put(&self, output: Output) {
        self.outputs.borrow_mut().push(output);
    }
}

/// A transaction that works for clients: its link, and the context of its shard.
pub(crate) struct Carrier {
    link: Rc<Link>,
    shard: Rc<Context>,
}

impl std::ops::Deref for Carrier {
    type Target = Link;

    fn deref(&self) -> &Link {
        &self.link
    }
}

impl Carrier {
    pub(crate) fn new(link: Rc<Link>, shard: &Rc<Context>) -> Carrier {
        Carrier { link, shard: Rc::clone(shard) }
    }

    /// Carries out requests as one. It lets go of its other locks when it has waited for one for `patience`.
    pub(crate) async fn carry(self, items: Vec<Item>, patience: Duration) {
        attempts::coordinate(&self, items, patience).await
    }

    /// Has all groups of this node saved at one moment, and their files kept for a client.
    pub(crate) async fn take_moment(self, client: ClientId, to: ReplyTo) {
        let to_store = &|request| self.shard.put(Output::Store(request));
        let lone_read = Some(redis::Command::Get { key: b"" }.to_vec());
        let reply = moment::take(&moment::Taker { link: &self.link, client, to_store, lone_read }).await;
        self.shard.put(Output::Reply(to, reply));
    }
}
