//! Copies a server that takes no replica, by SCAN and DUMP. It may miss [writes](super::writers) meanwhile.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use redis::rdb::{Payload, RdbError};

use super::load::at_key;
use super::sink::Sink;
use crate::link::{Link, Server, bulk, databases, encoded, info_field, unexpected};
use crate::process::progress::Amount;
use crate::restore::replayer::unix_ms;
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

/// The keys that are asked for at a time. The server holds their payloads until they are read.
const PAGE_KEYS: &[u8] = b"256";
/// How long the server may take to dump one value.
const DUMP_TIMEOUT: Duration = Duration::from_secs(120);

const DAMAGED: RdbError = RdbError::Damaged("a payload has a wrong checksum");

pub(super) fn run(server: &Server, sink: &mut Sink<'_, '_>) -> Result<(), Failure> {
    let lost = |error| server.failure(&error);
    let mut scan = Scan::start(server).map_err(lost)?;
    let info = scan.link.info("default").map_err(lost)?;
    if !info.contains("# Keyspace") {
        return Err(Failure::failed(format!("the INFO of {server} does not list its databases")));
    }
    scan.copy_libraries(&info, sink)?;
    let amount = Amount::of_keys(sink.doing());
    databases(&info).for_each(|(_, keys)| amount.more(keys));
    // A ringraft node lists only the databases of the keys that it knows of.
    let numbers: Vec<u64> = match ["ringraft_nodes", "cluster_enabled"].map(|name| info_field(&info, name)) {
        [Some(_), Some("0")] => (0..redis::DATABASES.into()).collect(),
        _ => databases(&info).map(|(db, _)| db).collect(),
    };
    let outcome = numbers.into_iter().try_for_each(|db| scan.copy_database(db, sink, &amount));
    amount.clear();
    outcome
}

/// The payload of a key, or the error with which the server has refused to dump that key.
type Dumped = Result<Vec<u8>, String>;

struct Scan<'s> {
    server: &'s Server,
    link: Link,
    /// Whether the server has PEXPIRETIME, which came with Redis 7.0.
    tells_deadlines: bool,
    db: u64,
}

impl<'s> Scan<'s> {
    fn start(server: &'s Server) -> io::Result<Scan<'s>> {
        let mut link = server.connect()?;
        link.be_patient(DUMP_TIMEOUT)?;
        let tells_deadlines =
            link.call(&[b"PEXPIRETIME", b""], |reply| Some(matches!(reply, Reply::Integer(_))))?;
        Ok(Scan { server, link, tells_deadlines, db: 0 })
    }

    fn copy_libraries(&mut self, info: &str, sink: &mut Sink<'_, '_>) -> Result<(), Failure> {
        let payload = match self.link.call(&[b"FUNCTION", b"DUMP"], bulk) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                // A server without that field has no functions.
                return match info_field(info, "number_of_libraries") {
                    None | Some("0") => Ok(()),
                    Some(_) => sink.summary.unsupported.add_library(&format!("all libraries: {error}")),
                };
            }
            payload => payload.map_err(|error| self.server.failure(&error))?,
        };
        let payload = Payload::open(&payload).map_err(|_| DAMAGED)?;
        payload.libraries().try_for_each(|code| sink.add_library(&code.map_err(Failure::failed)?))
    }

    fn copy_database(&mut self, db: u64, sink: &mut Sink<'_, '_>, amount: &Amount) -> Result<(), Failure> {
        let (server, mut cursor) = (self.server, b"0".to_vec());
        // Some keys may be written by now, so a refusal is no mistake of usage.
        let lost = |error| Failure::unavailable(server.failure(&error).error);
        if std::mem::replace(&mut self.db, db) != db {
            self.link.ask(&[b"SELECT", db.to_string().as_bytes()]).map_err(lost)?;
        }
        loop {
            let keys = self.ask_for_page(&mut cursor).map_err(lost)?;
            let start_ms = if self.tells_deadlines { 0 } else { unix_ms() };
            for key in &keys {
                let Some((payload, time)) = self.next_value().map_err(lost)? else { continue };
                let expires_ms = time.map(|time| start_ms.saturating_add(time));
                let added = sink.add_value((db, key), expires_ms, |take| match &payload {
                    Ok(payload) => Payload::open(payload).map_err(|_| DAMAGED)?.any_value(take),
                    Err(why) => Ok(Some(RdbError::Unsupported(format!("a value that DUMP refuses ({why})")))),
                });
                added.map_err(|failure| at_key(key, failure))?;
            }
            amount.done(keys.len() as u64);
            if cursor == b"0" {
                return Ok(());
            }
        }
    }

    /// Advances the cursor, and sends the requests for the values of the returned keys.
    fn ask_for_page(&mut self, cursor: &mut Vec<u8>) -> io::Result<Vec<Vec<u8>>> {
        let keys: Vec<Vec<u8>>;
        (*cursor, keys) = self.link.call(&[b"SCAN", cursor, b"COUNT", PAGE_KEYS], |reply| {
            let Reply::Array(mut parts) = reply else { return None };
            let (next, Reply::Array(keys)) = (bulk(parts.next()?)?, parts.next()?) else { return None };
            Some((next, keys.map(bulk).collect::<Option<_>>()?))
        })?;
        let time: &[u8] = if self.tells_deadlines { b"PEXPIRETIME" } else { b"PTTL" };
        let requests: Vec<_> =
            keys.iter().flat_map(|key| [encoded(&[b"DUMP", key]), encoded(&[time, key])]).collect();
        self.link.write_all(&requests.concat())?;
        self.link.flush().map(|()| keys)
    }

    /// The payload of the next key, and its time if it expires. `None`: the key is gone.
    fn next_value(&mut self) -> io::Result<Option<(Dumped, Option<u64>)>> {
        let payload = self.link.reply(|reply| match reply {
            Reply::Bulk(_) | Reply::Null => Ok(bulk(reply).map(Ok)),
            Reply::Error(text) if text.starts_with(b"ERR") && !text.starts_with(b"ERR unknown") => {
                Ok(Some(Err(String::from_utf8_lossy(text).into_owned())))
            }
            other => Err(unexpected(other)),
        })??;
        self.link.reply(|reply| match reply {
            Reply::Integer(time) => {
                Ok(payload.filter(|_| time != -2).map(|payload| (payload, time.try_into().ok())))
            }
            other => Err(unexpected(other)),
        })?
    }
}
