//! Clients in a MIGRATE. A thread talks to the target, because looking up a host name blocks.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use redis::rdb::migrate::{Fault, Migration, MigrationAction};
use runtime::SocketId;

use crate::clients::connection::Suspension;
use crate::clients::connection::errors::{NO_THREAD, TOO_MANY_MIGRATIONS};
use crate::clients::connection::table::{Connections, request_kind};

/// Exchanges of one shard at a time, at most.
const EXCHANGES_MAX: usize = 16;

/// The timeout for a silent target once the client has left, if the command's own is longer.
const LEFT_TIMEOUT: Duration = Duration::from_secs(5);

/// A client, and the thread that talks to its target.
struct Exchange {
    socket: SocketId,
    has_left: Arc<AtomicBool>,
    thread: JoinHandle<(Box<Migration>, MigrationAction)>,
}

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
                let has_left = Arc::new(AtomicBool::new(false));
                let shared = Arc::clone(&has_left);
                let thread = std::thread::Builder::new().name("migrate".into()).spawn(move || {
                    let step =
                        exchange(&mut migration, &shared).unwrap_or_else(|fault| migration.fail(fault));
                    (migration, step)
                });
                match thread {
                    Ok(thread) => self.exchanges.push(Exchange { socket, has_left, thread }),
                    Err(_) => connections.resume(index, NO_THREAD),
                }
            }
            MigrationAction::Reply(reply) => connections.resume(index, &reply),
        }
    }

    /// Advances the migrations whose threads have finished, and tells the other threads of clients that have
    /// left.
    pub(crate) fn advance_finished(&mut self, connections: &mut Connections) {
        for Exchange { socket, has_left, .. } in &self.exchanges {
            let index = connections.find(*socket);
            has_left.store(index.is_none_or(|index| connections[index].has_left()), Ordering::Relaxed);
        }
        let finished: Vec<Exchange> =
            self.exchanges.extract_if(.., |exchange| exchange.thread.is_finished()).collect();
        for Exchange { socket, thread, .. } in finished {
            match (connections.find(socket), thread.join()) {
                (Some(index), Ok((migration, step))) => self.advance(connections, index, migration, step),
                (Some(index), Err(_)) => connections.resume(index, NO_THREAD),
                (None, _) => {}
            }
        }
    }
}

/// Repeats a call that is given a timeout, until `timeout` is used up or the client has left. `None`: it has
/// failed.
fn within<T>(
    mut timeout: Duration,
    has_left: &AtomicBool,
    mut call: impl FnMut(Duration) -> io::Result<T>,
) -> Option<T> {
    loop {
        let slice = timeout.min(LEFT_TIMEOUT);
        match call(slice).map_err(|error| error.kind()) {
            Ok(value) => return Some(value),
            Err(ErrorKind::Interrupted) => {}
            Err(ErrorKind::TimedOut | ErrorKind::WouldBlock)
                if timeout > slice && !has_left.load(Ordering::Relaxed) =>
            {
                timeout -= slice
            }
            Err(_) => return None,
        }
    }
}

/// Sends the request to the target and reads until its replies yield the next step. Blocks.
fn exchange(migration: &mut Migration, has_left: &AtomicBool) -> Result<MigrationAction, Fault> {
    let timeout = migration.timeout;
    let mut addresses =
        (migration.host.as_str(), migration.port).to_socket_addrs().map_err(|_| Fault::Connecting)?;
    let mut target = addresses
        .find_map(|address| within(timeout, has_left, |slice| TcpStream::connect_timeout(&address, slice)))
        .ok_or(Fault::Connecting)?;
    let request = migration.request();
    let mut rest = &request[..];
    while !rest.is_empty() {
        let write = |slice| target.set_write_timeout(Some(slice)).and_then(|()| target.write(rest));
        let len = within(timeout, has_left, write).filter(|len| *len > 0).ok_or(Fault::Writing)?;
        rest = &rest[len..];
    }
    drop(request);
    let mut buffer = [0; 4096];
    loop {
        let read = |slice| target.set_read_timeout(Some(slice)).and_then(|()| target.read(&mut buffer));
        let len = within(timeout, has_left, read).filter(|len| *len > 0).ok_or(Fault::Reading)?;
        if let Some(step) = migration.hear(&buffer[..len]) {
            return Ok(step);
        }
    }
}
