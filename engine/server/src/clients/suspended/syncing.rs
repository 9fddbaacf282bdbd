//! SYNC: a thread backs this node up, makes an RDB file of that, and hands it to the shard as fast as the client reads.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Duration;

use node::directory::Directory;
use redis::ClusterView;
use redis::table::Row;
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::connection::Suspension;
use crate::clients::connection::errors::NO_THREAD;
use crate::clients::shared::Shared;
use crate::saves::rdb::{Error, RdbJob, lower_priority};
use crate::saves::scratch;

/// The bytes of one piece, and the unread bytes from which a client gets no further one.
const PIECE_BYTES: usize = 256 << 10;

const NO_REPLICAS: &[u8] =
    b"-ERR SYNC must follow REPLCONF rdb-only 1: `ringraft export --follow` feeds a Redis\r\n";
const BUSY: &[u8] = b"-TRYAGAIN this node serves another SYNC\r\n";

/// A client in a SYNC, and the pieces of its reply.
pub(crate) struct Syncing {
    socket: SocketId,
    pieces: Receiver<Vec<u8>>,
}

impl Clients {
    /// Suspends a client and starts its thread. `previous` is its command before: a replica's is a refused PSYNC, and it would
    /// ask for the file again and again.
    #[cold]
    pub(crate) fn begin_sync(&mut self, index: usize, command_end: usize, previous: Option<(&Row, bool)>) {
        self.connections[index].suspend(Suspension::Syncing, command_end);
        if previous.is_none_or(|(row, _)| row.name != "replconf") {
            return self.connections.resume(index, NO_REPLICAS);
        }
        if self.syncing.is_some() || self.shared.is_syncing.swap(true, Ordering::Relaxed) {
            return self.connections.resume(index, BUSY);
        }
        let (sender, pieces) = sync_channel(2);
        let job = Job {
            directory: Arc::clone(&self.directory),
            shared: Arc::clone(&self.shared),
            data: self.view.dump().dir().to_owned(),
            shard: self.shard,
            timeout: Duration::from_micros(self.connections.deadline_us),
            now_ms: self.view.unix_time().as_millis().try_into().unwrap_or(0),
            sender,
        };
        match std::thread::Builder::new().name("sync".into()).spawn(move || job.run()) {
            Ok(_detached) => self.syncing = Some(Syncing { socket: self.connections[index].socket, pieces }),
            Err(_) => self.connections.resume(index, NO_THREAD),
        }
    }

    /// Passes on the pieces that the client has room for, behind its earlier replies. The connection ends after the last.
    #[inline]
    pub(crate) fn advance_sync(&mut self) {
        while let Some(Syncing { socket, pieces }) = &self.syncing {
            let Some(index) = self.connections.find(*socket) else {
                self.syncing = None;
                return;
            };
            let client = &mut self.connections[index];
            let reply = client.replies.first();
            let is_first = client.suspended.as_ref().is_some_and(|(own, _)| *own == reply);
            if !is_first || client.unread_bytes() - client.replies.waiting_bytes() > PIECE_BYTES {
                return;
            }
            match pieces.try_recv() {
                Ok(piece) => client.out.extend_from_slice(&piece),
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Disconnected) => {
                    (self.syncing, client.suspended) = (None, None);
                    client.fill(reply, |_| {});
                    client.end_with(&[]);
                }
            }
            self.connections.touch(index);
        }
    }
}

/// The work of the thread.
struct Job {
    directory: Arc<Directory>,
    shared: Arc<Shared>,
    data: PathBuf,
    shard: u16,
    timeout: Duration,
    now_ms: u64,
    sender: SyncSender<Vec<u8>>,
}

impl Drop for Job {
    fn drop(&mut self) {
        self.shared.is_syncing.store(false, Ordering::Relaxed);
    }
}

impl Job {
    fn run(self) {
        lower_priority();
        let outcome = match self.make_file() {
            Ok(file) => self.send_file(file),
            Err(error) => {
                let mut reply = Vec::new();
                net::resp::reply::error(&mut reply, format_args!("ERR no RDB file was made: {error}"));
                self.send(reply).and(Err(error))
            }
        };
        if let Err(error) = outcome {
            tracing::warn!(%error, "a SYNC has failed");
        }
        let (directory, shard) = (Arc::clone(&self.directory), self.shard);
        drop(self);
        directory.shard(shard).calls.wake();
    }

    /// Makes an RDB file without a name.
    fn make_file(&self) -> Result<File, Error> {
        let scratch = scratch::directory_in(&scratch::usual_place())?;
        let file = tempfile::tempfile_in(scratch.path())?;
        let Job { directory, data, timeout, now_ms, .. } = self;
        RdbJob { directory, data, scratch: scratch.path(), timeout: *timeout, now_ms: *now_ms }
            .write(&file)?;
        Ok(file)
    }

    fn send_file(&self, mut file: File) -> Result<(), Error> {
        let mut piece = format!("${}\r\n", file.stream_position()?).into_bytes();
        file.rewind()?;
        while (&file).take(PIECE_BYTES as u64).read_to_end(&mut piece)? > 0 {
            self.send(std::mem::take(&mut piece))?;
        }
        Ok(())
    }

    fn send(&self, piece: Vec<u8>) -> Result<(), Error> {
        self.sender.send(piece).map_err(|_| "its client has left")?;
        self.directory.shard(self.shard).calls.wake();
        Ok(())
    }
}
