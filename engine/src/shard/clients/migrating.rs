//! Clients in a MIGRATE. A thread talks to the target, since a name's lookup blocks.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::thread::JoinHandle;

use redis::rdb::migrate::{Fault, Migration, Step};
use runtime::SocketId;

use super::Clients;
use crate::shard::client::Suspension;

/// A shard talks to so many targets at a time.
const EXCHANGES_MAX: usize = 16;
const TOO_MANY: &[u8] = b"-TRYAGAIN 16 MIGRATE commands are under way; nothing was moved\r\n";
const NO_THREAD: &[u8] = b"-IOERR the thread that talks to the target has failed\r\n";

/// The exchange of a client with its target.
pub(super) type Exchange = (SocketId, JoinHandle<(Box<Migration>, Step)>);

fn exchange(migration: &mut Migration, request: &[u8]) -> Result<Step, Fault> {
    let timeout = migration.timeout;
    let mut addresses =
        (migration.host.as_str(), migration.port).to_socket_addrs().map_err(|_| Fault::Connecting)?;
    let mut target = addresses
        .find_map(|address| TcpStream::connect_timeout(&address, timeout).ok())
        .ok_or(Fault::Connecting)?;
    let limited = target.set_write_timeout(Some(timeout)).and(target.set_read_timeout(Some(timeout)));
    limited.and_then(|()| target.write_all(request)).map_err(|_| Fault::Writing)?;
    let mut buffer = [0; 4096];
    loop {
        let len = target.read(&mut buffer).ok().filter(|len| *len > 0).ok_or(Fault::Reading)?;
        if let Some(step) = migration.hear(&buffer[..len]) {
            return Ok(step);
        }
    }
}

impl Clients {
    /// Takes a step of the migration of a suspended client.
    pub(super) fn migrate(&mut self, slot: usize, mut migration: Box<Migration>, step: Step) {
        let Some(client) = &mut self.table[slot] else { return };
        let (socket, reply_to) = (client.socket, client.suspended_reply_to());
        let Some((_, suspension)) = &mut client.suspended else { return };
        match step {
            Step::Ask(asked) => {
                *suspension = Suspension::Migrating(Some(migration));
                self.ask_group(asked.group, super::commands::kind(asked.way), reply_to, asked.bytes);
            }
            Step::Send(_) if self.exchanges.len() >= EXCHANGES_MAX => self.resume(slot, TOO_MANY),
            Step::Send(request) => {
                let thread = std::thread::Builder::new().name("migrate".into()).spawn(move || {
                    let step =
                        exchange(&mut migration, &request).unwrap_or_else(|fault| migration.fail(fault));
                    (migration, step)
                });
                match thread {
                    Ok(thread) => self.exchanges.push((socket, thread)),
                    Err(_) => self.resume(slot, NO_THREAD),
                }
            }
            Step::Reply(reply) => self.resume(slot, &reply),
        }
    }

    /// Goes on with the migrations whose targets have answered.
    pub(super) fn take_exchanges(&mut self) {
        let finished: Vec<Exchange> =
            self.exchanges.extract_if(.., |(_, thread)| thread.is_finished()).collect();
        for (socket, thread) in finished {
            match (self.find(socket), thread.join()) {
                (Some(slot), Ok((migration, step))) => self.migrate(slot, migration, step),
                (Some(slot), Err(_)) => self.resume(slot, NO_THREAD),
                (None, _) => {}
            }
        }
    }
}
