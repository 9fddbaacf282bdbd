//! Writes repeatable requests into a cluster in batches. Each goes to its slot's owner until it is acknowledged.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::batch::{Answer, Batch, answer};
use crate::link::encoded;
use load::routes::{moved, owners};
use server::kv::{SLOT_COUNT, SavedKey, key_slot};
use tool::connection::client::{Client, ClientError};
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

/// The timeout for connecting and for CLUSTER SLOTS, which a node answers at once.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A node answers a SET within its deadline of 2 s, or late when the batch is large and the disk slow.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a batch is retried while none of it is acknowledged: several elections.
const REPEAT_FOR: Duration = Duration::from_secs(60);
/// The interval between two attempts.
const REPEAT_INTERVAL: Duration = Duration::from_millis(50);
/// How long an unreachable node is avoided.
const PASS_BY: Duration = Duration::from_secs(2);

/// Judges the reply to the request with a [number](Batch::number).
type Judge<'j> = dyn FnMut(usize, Reply<'_>) -> Answer + 'j;

/// Writes into one cluster over connections of its own.
pub(crate) struct Writer<'a> {
    pub(super) targets: &'a [SocketAddr],
    /// The owner of each slot, if it is known.
    owners: Vec<Option<SocketAddr>>,
    links: HashMap<SocketAddr, Client>,
    unreachable: HashMap<SocketAddr, Instant>,
    batch: Batch,
    turn: usize,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(targets: &'a [SocketAddr]) -> Writer<'a> {
        let mut writer = Writer {
            targets,
            owners: vec![None; usize::from(SLOT_COUNT)],
            links: HashMap::new(),
            unreachable: HashMap::new(),
            batch: Batch::default(),
            turn: 0,
        };
        writer.learn_owners();
        writer
    }

    /// Adds a string; a full batch is written.
    ///
    /// # Errors
    /// As for [`Writer::flush`].
    pub(super) fn set(&mut self, saved: SavedKey<'_>) -> Result<(), Failure> {
        if self.batch.add(saved) { self.flush() } else { Ok(()) }
    }

    /// Adds an encoded request for the owner of a slot.
    pub(super) fn request(&mut self, slot: u16, request: Vec<u8>) -> Result<(), Failure> {
        if self.batch.add_request(slot, request) { self.flush() } else { Ok(()) }
    }

    /// Adds a command whose first argument is its key.
    pub(super) fn command(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        self.request(key_slot(words[1]), encoded(words))
    }

    /// Forgets the requests that are not acknowledged.
    pub(super) fn discard(&mut self) {
        self.batch = Batch::default();
    }

    /// Sends one command to the owner of a slot until `read` accepts its reply.
    pub(crate) fn ask<T>(
        &mut self,
        slot: u16,
        words: &[&[u8]],
        read: fn(Reply<'_>) -> Option<T>,
    ) -> Result<T, Failure> {
        let mut result = None;
        self.ask_all([(slot, encoded(words))], |_, reply| {
            result = read(reply);
            result.is_some()
        })?;
        result.ok_or_else(|| Failure::failed(format!("{} has an unexpected reply", words[0].escape_ascii())))
    }

    /// Sends encoded requests to the owners of their slots, each until `take` accepts its reply. `take` also gets the request's
    /// index, and sees no error that a repetition cures.
    pub(crate) fn ask_all(
        &mut self,
        requests: impl IntoIterator<Item = (u16, Vec<u8>)>,
        mut take: impl FnMut(usize, Reply<'_>) -> bool,
    ) -> Result<(), Failure> {
        self.flush()?;
        let (mut requests, mut first) = (requests.into_iter().peekable(), 0);
        while let Some((slot, request)) = requests.next() {
            if self.batch.add_request(slot, request) || requests.peek().is_none() {
                let count = self.batch.len();
                self.flush_by(&mut |number, reply| match matches!(reply, Reply::Error(_))
                    .then(|| answer(reply))
                {
                    Some(again @ Answer::Again(_)) => again,
                    _ if take(first + number, reply) => Answer::Stored,
                    refusal => {
                        refusal.unwrap_or_else(|| Answer::Refused("the reply is unexpected".to_owned()))
                    }
                })?;
                first += count;
            }
        }
        Ok(())
    }

    /// Returns once all keys are acknowledged, which means: on the disks of a majority.
    ///
    /// # Errors
    /// [`Exit::Timeout`](tool::terminal::exit::Exit::Timeout): no progress for a minute.
    /// [`Exit::Failed`](tool::terminal::exit::Exit::Failed): the cluster refuses a key, and says why.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.flush_by(&mut |_, reply| answer(reply))
    }

    fn flush_by(&mut self, judge: &mut Judge<'_>) -> Result<(), Failure> {
        let mut deadline = Instant::now() + REPEAT_FOR;
        while self.batch.len() > 0 {
            let before = self.batch.len();
            let Some(why) = self.write_once(judge)? else { break };
            if self.batch.len() < before {
                deadline = Instant::now() + REPEAT_FOR;
            }
            if Instant::now() >= deadline {
                return Err(Failure::timeout(format!("nothing was stored for {REPEAT_FOR:?}: {why}")));
            }
            std::thread::sleep(REPEAT_INTERVAL);
            self.learn_owners();
        }
        Ok(())
    }

    /// Sends the batch, and keeps the requests that are not acknowledged. `Some`: the reason why any are left.
    fn write_once(&mut self, judge: &mut Judge<'_>) -> Result<Option<String>, Failure> {
        let mut parts: BTreeMap<SocketAddr, Vec<usize>> = BTreeMap::new();
        for place in 0..self.batch.len() {
            let address = self.address_of(self.batch.slot(place));
            parts.entry(address).or_default().push(place);
        }
        let mut why = None;
        let mut sent = Vec::new();
        // All nodes work at their parts at once.
        for (address, places) in parts {
            match self.send(address, &places) {
                Ok(client) => sent.push((address, places, client)),
                Err(error) => why = Some(self.failed(address, &error)),
            }
        }
        let (mut stored, mut refused) = (vec![false; self.batch.len()], None);
        for (address, places, mut client) in sent {
            let mut news = Vec::new();
            let outcome =
                client.replies(places.len(), |at, reply| match judge(self.batch.number(places[at]), reply) {
                    Answer::Stored => stored[places[at]] = true,
                    Answer::Again(text) => {
                        news.extend(moved(text.as_bytes(), address));
                        why = Some(format!("{address}: {text}"));
                    }
                    Answer::Refused(text) => refused = Some(format!("{address}: {text}")),
                });
            match outcome {
                Ok(()) => drop(self.links.insert(address, client)),
                Err(error) => why = Some(self.failed(address, &error)),
            }
            for (slot, owner) in news {
                self.owners[usize::from(slot)] = Some(owner);
            }
        }
        self.batch.keep_unstored(&stored);
        match refused {
            Some(what) => Err(Failure::failed(format!("a key is refused: {what}"))),
            None => Ok(why),
        }
    }

    fn send(&mut self, address: SocketAddr, places: &[usize]) -> Result<Client, ClientError> {
        let mut client = match self.links.remove(&address) {
            Some(client) => client,
            None => {
                let mut client = Client::connect(address, CONNECT_TIMEOUT)?;
                client.be_patient(ANSWER_TIMEOUT)?;
                client
            }
        };
        client.send(&self.batch.requests(places))?;
        Ok(client)
    }

    fn failed(&mut self, address: SocketAddr, error: &ClientError) -> String {
        self.unreachable.insert(address, Instant::now());
        error.to_string()
    }

    /// The node that gets a key of `slot`: its owner or, while that is unknown or unreachable, any target. A target
    /// passes the key on or names the owner.
    fn address_of(&mut self, slot: u16) -> SocketAddr {
        self.unreachable.retain(|_, since| since.elapsed() < PASS_BY);
        let is_reached = |address: &SocketAddr| !self.unreachable.contains_key(address);
        let owner = self.owners[usize::from(slot)].filter(is_reached);
        let count = self.targets.len();
        let mut others = (0..count).map(|step| self.targets[(self.turn + step) % count]);
        owner.or_else(|| others.find(is_reached)).unwrap_or_else(|| {
            self.turn += 1;
            self.targets[self.turn % count]
        })
    }

    /// Asks the targets for the slots' owners. Slots that no answer names keep their owner.
    fn learn_owners(&mut self) {
        for target in self.targets {
            let Ok(mut client) = Client::connect(*target, CONNECT_TIMEOUT) else { continue };
            let known = client.ask(&[b"CLUSTER", b"SLOTS"], |reply| owners(reply, *target));
            let Ok(known) = known else { continue };
            for (first, last, owner) in known {
                for slot in first..=last.min(SLOT_COUNT - 1) {
                    self.owners[usize::from(slot)] = Some(owner);
                }
            }
            return;
        }
    }
}
