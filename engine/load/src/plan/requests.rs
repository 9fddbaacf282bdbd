//! Which requests a load is made of, and the driver that sends those other than GET and SET.

use super::commands::{self, Command};
use super::options::Options;
use super::source::{Class, Operation};
use super::workload::Workload;
use super::ycsb::Ycsb;
use tool::connection::client::{Client, ClientError};
use tool::connection::resp::Reply;

/// The requests of a load.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Requests {
    /// GET and SET, in the proportion of [`Workload::reads_percent`].
    Strings,
    /// Any commands, each with its weight. The preload sends the first one for every key.
    Commands(Vec<(Command, u32)>),
    /// A core workload of YCSB.
    Ycsb(Ycsb),
}

impl Requests {
    /// The names of the kinds of operations, by [`Stage::kind`]. GET and SET are counted as reads and writes only.
    pub(crate) fn kinds(&self) -> Vec<String> {
        match self {
            Requests::Strings => Vec::new(),
            Requests::Commands(commands) => commands.iter().map(|(command, _)| command.to_string()).collect(),
            Requests::Ycsb(_) => Ycsb::kinds(),
        }
    }

    /// The reason why these requests do not fit `workload`, if there is one.
    pub(crate) fn contradiction(&self, workload: &Workload) -> Option<&'static str> {
        match self {
            Requests::Strings => None,
            _ if workload.verify => Some("only GET and SET can be verified"),
            Requests::Commands(commands) => commands
                .iter()
                .all(|(_, weight)| *weight == 0)
                .then_some("a command must have a share above 0"),
            Requests::Ycsb(_) => (workload.keys > super::keys::COUNT_MAX / 2)
                .then_some("keys have twelve digits, and half of them are kept for inserts"),
        }
    }

    /// A driver for each thread; none for GET and SET. `server` is asked what the commands do.
    pub(crate) fn drivers(
        &self,
        workload: &Workload,
        options: &Options,
        server: &mut Client,
    ) -> Result<Vec<Box<dyn Driver>>, ClientError> {
        fn copies(driver: &(impl Driver + Clone + 'static), threads: usize) -> Vec<Box<dyn Driver>> {
            (0..threads).map(|_| Box::new(driver.clone()) as Box<dyn Driver>).collect()
        }
        Ok(match self {
            Requests::Strings => Vec::new(),
            Requests::Commands(list) => {
                copies(&commands::driver(list, workload, options, server)?, workload.threads)
            }
            Requests::Ycsb(ycsb) => copies(&ycsb.driver(workload, options), workload.threads),
        })
    }
}

/// A driver's state in an operation.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stage {
    /// Which kind of operation it is.
    pub(crate) kind: usize,
    /// How many of its requests are answered.
    pub(crate) step: u32,
    /// Its random choices, drawn once so that a redirected request stays the same.
    pub(crate) choice: u64,
    /// When its first request was sent.
    pub(crate) began_ns: u64,
}

/// What a reply means for its operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Advance {
    /// The operation has another request to send.
    More,
    /// The operation is complete; `found` says whether a read found a value.
    Done { found: bool },
    /// The reply does not fit the request.
    Odd,
}

/// One thread's operations, each of one request or of several in sequence.
pub(crate) trait Driver: Send {
    /// Draws the class and the kind of an operation.
    fn draw(&self, rng: &mut fastrand::Rng) -> (Class, usize);

    /// Chooses the kind and class of a new operation, and another key if the kind needs one.
    fn begin(&mut self, operation: &mut Operation, is_preload: bool, rng: &mut fastrand::Rng);

    /// Writes the key of the operation's next request over `out`.
    fn key(&self, operation: &Operation, out: &mut Vec<u8>);

    /// Appends that request, whose key is `key`, to `out`.
    fn encode(&self, operation: &Operation, key: &[u8], out: &mut Vec<u8>);

    /// Takes the reply to that request, which is no error.
    fn advance(&mut self, operation: &mut Operation, reply: Reply<'_>) -> Advance;

    /// The operation is complete or has failed.
    fn end(&mut self, _operation: &Operation) {}
}

/// Draws a position in proportion to its weight.
///
/// # Panics
/// When no weight is above 0.
pub(crate) fn weighted(weights: &[u32], rng: &mut fastrand::Rng) -> usize {
    let drawn = rng.u64(..weights.iter().copied().map(u64::from).sum::<u64>());
    let mut sum = 0;
    let position = weights.iter().position(|weight| {
        sum += u64::from(*weight);
        drawn < sum
    });
    position.expect("the draw is below the sum")
}
