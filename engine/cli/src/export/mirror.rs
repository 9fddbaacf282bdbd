//! Pipelined writes to the server that is exported to. Each replaces a whole key.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use net::resp::reply;
use redis::rdb::{Encoded, Flavour, Format, ItemLengths};
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

use crate::import::unsupported::named;
use crate::link::{Link, Server, databases, encoded, info_field};

/// The commands that are sent before their replies are read.
const UNANSWERED_MAX: usize = 1024;
/// How long the server may take for one command, such as the RESTORE of a large value.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
/// The longest payload that Redis takes by default.
const USUAL_BYTES_MAX: usize = 512 << 20;

pub(super) struct Mirror<'s> {
    pub(super) server: &'s Server,
    pub(super) format: Format,
    out: BufWriter<Link>,
    db: u8,
    /// The keys of the commands whose replies are not read yet.
    unanswered: Vec<Option<Vec<u8>>>,
    /// The server's INFO at the start.
    info: String,
}

/// Finds out how an empty server writes its listpacks, from a stream that it dumps. If it refuses that, its version decides.
fn item_lengths(link: &mut Link, info: &str) -> io::Result<ItemLengths> {
    const KEY: &[u8] = b"ringraft:export:probe";
    // Bytes without a pattern are not compressed.
    let noise = (0_u32..).flat_map(|number| redis::hash::sip13(&number.to_le_bytes()).to_le_bytes());
    let value = Vec::from_iter(noise.take(ItemLengths::disputed_strings()[0]));
    let mut ask = |words: &[&[u8]]| link.send(words).and_then(|()| link.reply(crate::link::bulk));
    let [_, dump, _] =
        [ask(&[b"XADD", KEY, b"1-1", b"f", &value])?, ask(&[b"DUMP", KEY])?, ask(&[b"UNLINK", KEY])?];
    let behind = dump.and_then(|dump| {
        dump.windows(value.len() + 1).find_map(|bytes| bytes.strip_prefix(&*value)).map(|rest| rest[0])
    });
    Ok(match behind {
        None => ItemLengths::of_server(info),
        Some(0) => ItemLengths::Padded,
        Some(_) => ItemLengths::Shortest,
    })
}

fn has_version(info: &str, name: &str, least: [u32; 2]) -> bool {
    info_field(info, name)
        .is_some_and(|version| version.split('.').map_while(|part| part.parse::<u32>().ok()).ge(least))
}

impl<'s> Mirror<'s> {
    /// Connects to a server that can take the data of the cluster whose INFO is `own`.
    pub(super) fn open(
        server: &'s Server,
        flavour: Option<Flavour>,
        own: &str,
    ) -> Result<Mirror<'s>, Failure> {
        let lost = |error| server.failure(&error);
        let mut link = server.connect().map_err(lost)?;
        let info = link.info("default").map_err(lost)?;
        link.be_patient(ANSWER_TIMEOUT).map_err(lost)?;
        let field = |name| info_field(&info, name);
        let why = match flavour.or_else(|| flavour_of(&info)) {
            _ if field("master_replid") == info_field(own, "master_replid") => "is this cluster",
            _ if field("cluster_enabled") == Some("1") => {
                "is a node of a Redis Cluster: give a single server"
            }
            _ if field("role") != Some("master") => "is no primary",
            _ if !info.contains("# Keyspace") || databases(&info).any(|(_, keys)| keys > 0) => {
                "has keys: give an empty server"
            }
            _ if field("number_of_libraries").is_some_and(|count| count != "0") => {
                "has functions: give an empty server"
            }
            None => "is older than Redis 7.0",
            Some(flavour) => {
                let format = Format { flavour, lengths: item_lengths(&mut link, &info).map_err(lost)? };
                let out = BufWriter::with_capacity(64 << 10, link);
                return Ok(Mirror { server, format, out, db: 0, unanswered: Vec::new(), info });
            }
        };
        Err(Failure::usage(format!("{server} {why}")))
    }

    /// Sends a command without a key, and waits for its reply.
    pub(super) fn command(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        self.send(&encoded(words), None).and_then(|()| self.flush())
    }

    pub(super) fn delete(&mut self, (db, key): (u8, &[u8])) -> Result<(), Failure> {
        self.select(db)?;
        self.send(&encoded(&[b"UNLINK", key]), Some(key))
    }

    pub(super) fn put(
        &mut self,
        (db, key): (u8, &[u8]),
        expires_ms: Option<u64>,
        value: &Encoded<'_, Failure>,
    ) -> Result<(), Failure> {
        self.select(db)?;
        let (mut head, bytes) = (Vec::new(), value.payload_bytes()?);
        if bytes > USUAL_BYTES_MAX {
            eprintln!(
                "ringraft: {} needs proto-max-bulk-len and client-query-buffer-limit above {bytes}",
                named(key)
            );
        }
        reply::array_header(&mut head, 6);
        [b"RESTORE", key, expires_ms.unwrap_or(0).to_string().as_bytes()]
            .iter()
            .for_each(|word| reply::bulk(&mut head, word));
        self.out
            .write_all(&head)
            .and_then(|()| write!(self.out, "${bytes}\r\n"))
            .map_err(|error| self.lost(&error))?;
        value.write_payload(&mut self.out).map_err(|failure| self.lost(&io::Error::other(failure.error)))?;
        self.send(b"\r\n$6\r\nABSTTL\r\n$7\r\nREPLACE\r\n", Some(key))
    }

    fn select(&mut self, db: u8) -> Result<(), Failure> {
        if std::mem::replace(&mut self.db, db) == db {
            return Ok(());
        }
        self.send(&encoded(&[b"SELECT", db.to_string().as_bytes()]), None)
    }

    /// Sends a command, or its last bytes.
    fn send(&mut self, bytes: &[u8], key: Option<&[u8]>) -> Result<(), Failure> {
        self.out.write_all(bytes).map_err(|error| self.lost(&error))?;
        self.unanswered.push(key.map(<[u8]>::to_vec));
        if self.unanswered.len() < UNANSWERED_MAX { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> Result<(), Failure> {
        self.out.flush().map_err(|error| self.lost(&error))?;
        for key in std::mem::take(&mut self.unanswered) {
            let refusal = self.out.get_mut().reply(|reply| match reply {
                Reply::Error(text) => Some(String::from_utf8_lossy(text).into_owned()),
                _ => None,
            });
            if let Some(why) = refusal.map_err(|error| self.lost(&error))? {
                let what = key.map_or("a command".to_owned(), |key| named(&key));
                return Err(Failure::failed(format!("{} refuses {what}: {why}", self.server)));
            }
        }
        Ok(())
    }

    /// Waits for all replies, and checks that the server has kept what it got.
    pub(super) fn confirm(&mut self) -> Result<(), Failure> {
        self.flush()?;
        let info = self.out.get_mut().info("stats").map_err(|error| self.lost(&error))?;
        let [before, now] = [&self.info, &info].map(|info| info_field(info, "evicted_keys"));
        if now != before && now != Some("0") {
            return Err(Failure::failed(format!("{} has evicted keys: raise its maxmemory", self.server)));
        }
        Ok(())
    }

    fn lost(&self, error: &io::Error) -> Failure {
        Failure::unavailable(format!(
            "{}; it lacks data: empty it and export again",
            self.server.failure(error).error
        ))
    }
}

/// What a server reads, by its INFO.
fn flavour_of(info: &str) -> Option<Flavour> {
    let all = [
        ("valkey_version", [9, 0], Flavour::Valkey),
        ("redis_version", [7, 4], Flavour::Redis),
        ("redis_version", [7, 0], Flavour::Redis70),
    ];
    all.into_iter().find_map(|(name, least, flavour)| has_version(info, name, least).then_some(flavour))
}
