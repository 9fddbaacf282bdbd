//! The names of the keys that change, from CLIENT TRACKING at one node. That node applies the writes of all groups, so a change
//! of leader loses none.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use tool::connection::access::{self, Stream};
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

use crate::cluster::leaders::Look;
use crate::cluster::status;
use crate::link::{Link, bulk, encoded, unexpected};

/// The memory for names. Beyond it all keys count as changed.
const NAMES_BYTES_MAX: usize = 256 << 20;
/// The memory of a name beside its bytes.
const NAME_BYTES: usize = 64;
/// How often the invalidations are read, so that the node need not hold many.
const READ_INTERVAL: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the node may be silent or behind its leaders, and how long the search for another node lasts.
const PATIENCE: Duration = Duration::from_secs(30);

/// The keys that have changed, in any database.
#[derive(Default)]
pub(super) struct Changed {
    pub(super) keys: HashSet<Vec<u8>>,
    bytes: usize,
    /// Any key may have changed.
    pub(super) all: bool,
}

impl Changed {
    fn add(&mut self, key: Vec<u8>) {
        self.bytes += (key.len() + NAME_BYTES) * usize::from(!self.all && self.keys.insert(key));
        self.all |= self.bytes > NAMES_BYTES_MAX;
    }
}

/// A node's invalidations, which a thread collects.
pub(super) struct Feed {
    pub(super) node: SocketAddr,
    requests: Sender<()>,
    answers: Receiver<io::Result<Changed>>,
}

impl Feed {
    /// Listens at the first of `nodes` that answers.
    pub(super) fn open(nodes: &[SocketAddr]) -> Result<Feed, Failure> {
        let deadline = Instant::now() + PATIENCE;
        for node in nodes.iter().cycle() {
            match Feed::at(*node) {
                Ok(feed) => return Ok(feed),
                Err(error) if error.to_string().starts_with("NOPERM") => {
                    return Err(Failure::usage(format!("{node}: {error}")));
                }
                Err(error) if Instant::now() >= deadline => {
                    return Err(Failure::unavailable(format!("{node}: {error}")));
                }
                Err(_) => std::thread::sleep(READ_INTERVAL),
            }
        }
        Err(Failure::unavailable("no node answers"))
    }

    fn at(node: SocketAddr) -> io::Result<Feed> {
        let mut link =
            Link::new(Stream::new(TcpStream::connect_timeout(&node, CONNECT_TIMEOUT)?, node.ip())?)?;
        if !access::login().is_empty() {
            link.write_all(access::login())?;
            link.line()?;
        }
        let id = link.ask(&[b"CLIENT", b"ID"])?.trim_start_matches(':').to_owned();
        link.ask(&[b"CLIENT", b"UNBLOCK", id.as_bytes()])?; // a missing right shows now
        // The tools' codec reads no maps, so the reply to HELLO is passed over by lines.
        link.write_all(
            &[encoded(&[b"HELLO", b"3"]), encoded(&[b"CLIENT", b"TRACKING", b"ON", b"BCAST"])].concat(),
        )?;
        while link.line()? != "+OK" {}
        link.be_patient(PATIENCE)?;
        let ((requests, requested), (answer, answers)) = (mpsc::channel(), mpsc::channel());
        let mut listener = Listener { link, id, changed: Changed::default() };
        let listen = move || listener.run(&requested, &answer).or_else(|error| answer.send(Err(error)));
        std::thread::Builder::new().name("feed".into()).spawn(listen)?;
        Ok(Feed { node, requests, answers })
    }

    /// The changes since the last call, among them all that were acknowledged before this one. After an error some are lost.
    pub(super) fn take(&self, nodes: &[SocketAddr]) -> io::Result<Changed> {
        self.await_leaders(nodes)?;
        let _ended = self.requests.send(());
        self.answers.recv().map_err(io::Error::other)?
    }

    /// Waits until the node has applied what the leaders have now.
    fn await_leaders(&self, nodes: &[SocketAddr]) -> io::Result<()> {
        let (deadline, mut ends) = (Instant::now() + PATIENCE, BTreeMap::new());
        while Instant::now() < deadline {
            if let Ok(broken) = self.answers.try_recv() {
                return broken.map(drop);
            }
            if let (Ok(look), Ok(own)) = (Look::of(nodes), status::fetch(&[self.node])) {
                let behind = own.groups.iter().filter(|group| group.id > 0).filter(|group| {
                    // The log of a new leader may be shorter.
                    let end = ends.entry(group.id).or_insert(u64::MAX);
                    *end = look.leader(group.id).map_or(*end, |leader| leader.last.min(*end));
                    group.applied < *end
                });
                if behind.count() == 0 {
                    return Ok(());
                }
            }
            std::thread::sleep(READ_INTERVAL);
        }
        Err(io::Error::other("it does not keep up with the leaders"))
    }
}

struct Listener {
    link: Link,
    /// The connection's id.
    id: String,
    changed: Changed,
}

impl Listener {
    /// Collects names, and hands them over at each request.
    fn run(&mut self, requested: &Receiver<()>, answer: &Sender<io::Result<Changed>>) -> io::Result<()> {
        loop {
            match requested.recv_timeout(READ_INTERVAL) {
                // The node answers this by itself. For a PING it would ask the leaders of all groups.
                Err(RecvTimeoutError::Timeout) => self.exchange(&[b"CLIENT", b"ID"])?,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Ok(()) => {
                    // This changes nothing, and each shard answers it behind the changes that it has passed on.
                    self.exchange(&[b"CLIENT", b"UNBLOCK", self.id.clone().as_bytes()])?;
                    self.exchange(&[b"PING"])?;
                    let _dropped = answer.send(Ok(std::mem::take(&mut self.changed)));
                }
            }
        }
    }

    /// Sends a command, and takes the invalidations before its reply.
    fn exchange(&mut self, command: &[&[u8]]) -> io::Result<()> {
        self.link.send(command)?;
        let mut is_answered = false;
        while !is_answered {
            self.link.reply(|reply| {
                match reply {
                    Reply::Array(mut words) => match words.nth(1) {
                        Some(Reply::Array(keys)) => {
                            keys.filter_map(bulk).for_each(|key| self.changed.add(key))
                        }
                        _ => self.changed.all = true,
                    },
                    Reply::Error(_) => return Err(unexpected(reply)),
                    _ => is_answered = true,
                }
                Ok(())
            })??;
        }
        Ok(())
    }
}
