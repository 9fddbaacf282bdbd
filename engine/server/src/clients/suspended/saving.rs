//! SAVE and BGSAVE: a thread replaces the node's [`Dump`], once the client's earlier commands are answered.

use std::panic::AssertUnwindSafe;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use node::directory::Directory;
use redis::SaveReply;
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::connection::Suspension;
use crate::clients::connection::errors::NO_THREAD;
use crate::clients::shared::Shared;
use crate::saves::dump::Dump;
use crate::saves::rdb::lower_priority;

const STARTED: &[u8] = b"+Background saving started\r\n";
const BUSY: &[u8] = b"-ERR Background save already in progress\r\n";

/// A client that waits for the reply to its SAVE or BGSAVE.
pub(crate) struct Saver {
    socket: SocketId,
    stage: Stage,
}

enum Stage {
    /// Earlier commands of its pipeline are open, whose writes belong into the file.
    Queued(SaveReply),
    /// The thread of its SAVE sends the reply.
    Running(Receiver<Vec<u8>>),
}

impl Clients {
    /// Suspends a client for a save.
    #[cold]
    pub(crate) fn begin_save(&mut self, index: usize, command_end: usize, reply: SaveReply) {
        self.connections[index].suspend(Suspension::Saving, command_end);
        self.savers.push(Saver { socket: self.connections[index].socket, stage: Stage::Queued(reply) });
    }

    /// Starts the saves whose turn has come, and answers those that have ended.
    #[cold]
    pub(crate) fn advance_saves(&mut self) {
        for Saver { socket, stage } in std::mem::take(&mut self.savers) {
            let Some(index) = self.connections.find(socket) else { continue };
            let stage = self.advance_save(index, stage);
            self.savers.extend(stage.map(|stage| Saver { socket, stage }));
        }
    }

    /// Returns the stage in which the client goes on waiting.
    fn advance_save(&mut self, index: usize, stage: Stage) -> Option<Stage> {
        let client = &self.connections[index];
        let is_first = client.suspended.as_ref()?.0 == client.replies.first();
        let reply = match &stage {
            Stage::Queued(_) if !is_first => return Some(stage),
            Stage::Queued(when) => match (self.start_save(), when) {
                (Ok(reply), SaveReply::AtEnd) => return Some(Stage::Running(reply)),
                (Ok(_), SaveReply::AtStart) => STARTED.to_vec(),
                (Err(refusal), _) => refusal.to_vec(),
            },
            Stage::Running(reply) => match reply.try_recv() {
                Ok(reply) => reply,
                Err(TryRecvError::Empty) => return Some(stage),
                Err(TryRecvError::Disconnected) => NO_THREAD.to_vec(),
            },
        };
        self.connections.resume(index, &reply);
        None
    }

    /// Starts the thread, unless the node has one. Returns the channel of a SAVE's reply.
    fn start_save(&self) -> Result<Receiver<Vec<u8>>, &'static [u8]> {
        let dump = Arc::clone(self.view.dump());
        if !dump.begin() {
            return Err(BUSY);
        }
        let (directory, shared, shard) =
            (Arc::clone(&self.directory), Arc::downgrade(&self.shared), self.shard);
        let (timeout, (sender, reply)) =
            (Duration::from_micros(self.connections.deadline_us), sync_channel(1));
        let run = move || {
            let _unless_its_client_has_left = sender.send(save(&dump, &directory, timeout, &shared));
            directory.shard(shard).calls.wake();
        };
        if std::thread::Builder::new().name("save".into()).spawn(run).is_err() {
            self.view.dump().end(None);
            return Err(NO_THREAD);
        }
        Ok(reply)
    }
}

/// Does the work of the thread, and returns the reply. `shared` ends with the node's shards.
fn save(dump: &Dump, directory: &Directory, timeout: Duration, shared: &Weak<Shared>) -> Vec<u8> {
    lower_priority();
    let replace = || dump.replace(directory, timeout, &|| shared.strong_count() == 0);
    let outcome = std::panic::catch_unwind(AssertUnwindSafe(replace));
    let outcome = outcome.unwrap_or_else(|_| Err("its thread has panicked".into()));
    let mut reply = Vec::new();
    match &outcome {
        Ok(_) => {
            tracing::info!("dump.rdb is written");
            net::resp::reply::ok(&mut reply);
        }
        Err(error) => {
            tracing::warn!(%error, "dump.rdb was not written");
            net::resp::reply::error(&mut reply, format_args!("ERR dump.rdb was not written: {error}"));
        }
    }
    dump.end(outcome.ok());
    reply
}
