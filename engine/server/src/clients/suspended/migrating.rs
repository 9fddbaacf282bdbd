//! Clients in a MIGRATE. A thread talks to the target, because looking up a host name blocks.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::thread::JoinHandle;

use redis::rdb::migrate::{Fault, Migration, MigrationAction};
use runtime::SocketId;

use crate::clients::connection::Suspension;
use crate::clients::connection::errors::{NO_THREAD, TOO_MANY_MIGRATIONS};
use crate::clients::connection::table::{Connections, request_kind};

/// Exchanges of one shard at a time, at most.
const EXCHANGES_MAX: usize = 16;

/// A client, and the thread that talks to its target.
type Exchange = (SocketId, JoinHandle<(Box<Migration>, MigrationAction)>);

/// The migrations of a shard that wait for their targets.
#[derive(Default)]
pub(crate) struct Migrations {
    exchanges: Vec<Exchange>,
}

impl Migrations {
    /// Carries out the next step of a suspended client's migration.
    pub(crate) fn advance(
        &mut self,
        connections: &mut Connections,
        index: usize,
        mut migration: Box<Migration>,
        step: MigrationAction,
    ) {
        let Some(client) = connections.get_mut(index) else { return };
        let (socket, reply_to) = (client.socket, client.suspended_reply_to());
        let Some((_, suspension)) = &mut client.suspended else { return };
        match step {
            MigrationAction::Ask(asked) => {
                *suspension = Suspension::Migrating(Some(migration));
                connections.ask_group(asked.group, request_kind(asked.way), reply_to, asked.bytes);
            }
            MigrationAction::Send if self.exchanges.len() >= EXCHANGES_MAX => {
                connections.resume(index, TOO_MANY_MIGRATIONS)
            }
            MigrationAction::Send => {
                let thread = std::thread::Builder::new().name("migrate".into()).spawn(move || {
                    let step = exchange(&mut migration).unwrap_or_else(|fault| migration.fail(fault));
                    (migration, step)
                });
                match thread {
                    Ok(thread) => self.exchanges.push((socket, thread)),
                    Err(_) => connections.resume(index, NO_THREAD),
                }
            }
            MigrationAction::Reply(reply) => connections.resume(index, &reply),
        }
    }

    /// Advances the migrations whose threads have finished.
    pub(crate) fn advance_finished(&mut self, connections: &mut Connections) {
        let finished: Vec<Exchange> =
            self.exchanges.extract_if(.., |(_, thread)| thread.is_finished()).collect();
        for (socket, thread) in finished {
            match (connections.find(socket), thread.join()) {
                (Some(index), Ok((migration, step))) => self.advance(connections, index, migration, step),
                (Some(index), Err(_)) => connections.resume(index, NO_THREAD),
                (None, _) => {}
            }
        }
    }
}

/// Sends the request to the target and reads until its replies yield the next step. Blocks.
fn exchange(migration: &mut Migration) -> Result<MigrationAction, Fault> {
    let timeout = migration.timeout;
    let mut addresses =
        (migration.host.as_str(), migration.port).to_socket_addrs().map_err(|_| Fault::Connecting)?;
    let mut target = addresses
        .find_map(|address| TcpStream::connect_timeout(&address, timeout).ok())
        .ok_or(Fault::Connecting)?;
    let limited = target.set_write_timeout(Some(timeout)).and(target.set_read_timeout(Some(timeout)));
    limited.and_then(|()| target.write_all(&migration.request())).map_err(|_| Fault::Writing)?;
    let mut buffer = [0; 4096];
    loop {
        let len = target.read(&mut buffer).ok().filter(|len| *len > 0).ok_or(Fault::Reading)?;
        if let Some(step) = migration.hear(&buffer[..len]) {
            return Ok(step);
        }
    }
}
