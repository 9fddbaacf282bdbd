//! SYNC: a thread backs this node up, makes an RDB file of that, and hands it to the shard as fast as the client reads.

use std::fs::File;
use std::io::{BufWriter, Read, Seek, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Duration;

use node::backup::source::Source;
use node::directory::Directory;
use node::operators::backup::Backup;
use redis::ClusterView;
use redis::rdb::{FileWriter, Format};
use redis::table::Row;
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::connection::Suspension;
use crate::clients::connection::errors::NO_THREAD;
use crate::clients::shared::Shared;
use crate::saves::{each_entry, each_value, scratch};

/// The bytes of one piece, and the unread bytes from which a client gets no further one.
const PIECE_BYTES: usize = 256 << 10;
/// The thread's niceness. It may share its core with the shard that started it.
const NICENESS: i32 = 10;

const NO_REPLICAS: &[u8] =
    b"-ERR SYNC must follow REPLCONF rdb-only 1: `ringraft export --follow` feeds a Redis\r\n";
const BUSY: &[u8] = b"-TRYAGAIN this node serves another SYNC\r\n";

type Error = Box<dyn std::error::Error>;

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
        let _lowered = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICENESS);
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
        let dir = scratch::directory_in(&scratch::usual_place())?;
        Backup { directory: &self.directory, timeout: self.timeout }.write(dir.path())?;
        let mut out = BufWriter::with_capacity(PIECE_BYTES, tempfile::tempfile_in(dir.path())?);
        let (mut file, mut libraries) =
            (FileWriter::new(&mut out, Format::default())?, std::collections::BTreeMap::new());
        for group in &Source::open(dir.path())?.groups {
            let code = each_value::<Error>(
                |visit| each_entry(group, |_, key, value| visit(key, value)),
                |saved| saved.is_live,
                |saved, parts| {
                    let (key, expires_ms) = ((saved.db, saved.key), saved.expires.map(u64::from));
                    parts
                        .encode(saved, Format::default(), self.now_ms, |value| {
                            if value.is_disputed() {
                                warn_of_disputed(saved.key);
                            }
                            file.key(key, expires_ms, value)
                        })
                        .map(drop)
                },
            )?;
            libraries.extend(code.libraries);
        }
        libraries.values().try_for_each(|code| file.library(code))?;
        file.finish()?;
        out.flush()?;
        Ok(out.into_parts().0)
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

/// Names a stream that no form makes readable for all servers. SYNC does not say which of them will load the file.
fn warn_of_disputed(key: &[u8]) {
    tracing::warn!(key = %key.escape_ascii(), "Redis 8.8 and Valkey 9.1 misread this stream in the file of a SYNC: use `ringraft export --for` for them");
}
