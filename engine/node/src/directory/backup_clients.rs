//! The open connections that have asked for the files of a backup. A group's shard keeps files for such a
//! connection, and learns here that it has closed on another shard.

use std::sync::{Mutex, MutexGuard, PoisonError};

use runtime::SocketId;

/// Each connection with its shard.
#[derive(Default)]
pub(crate) struct BackupClients(Mutex<Vec<(u16, SocketId)>>);

impl BackupClients {
    fn lock(&self) -> MutexGuard<'_, Vec<(u16, SocketId)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a connection, before its request goes to the group's shard.
    pub(crate) fn add(&self, client: (u16, SocketId)) {
        let mut clients = self.lock();
        if !clients.contains(&client) {
            clients.push(client);
        }
    }

    /// Removes the closed connections of one shard.
    pub(crate) fn review(&self, own_shard: u16, is_open: impl Fn(SocketId) -> bool) {
        self.lock().retain(|&(shard, socket)| shard != own_shard || is_open(socket));
    }

    /// Whether a connection was open at the last review of its shard.
    pub(crate) fn has(&self, client: (u16, SocketId)) -> bool {
        self.lock().contains(&client)
    }
}
