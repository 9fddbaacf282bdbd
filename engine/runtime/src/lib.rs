//! Executors, files, sockets, timers and wakes from outside: the only crate that names glommio or io_uring.
//!
//! A **shard** is one thread with a glommio executor and an io_uring of its own. [`spawn_shard`] starts one; its main
//! future is a loop of turns:
//!
//! ```no_run
//! # use runtime::{Context, ShardSpec, spawn_shard};
//! let shard = spawn_shard(ShardSpec { name: "shard-0".into(), cpu: None }, |context: Context| async move {
//!     let ring = context.ring();
//!     let mut events = Vec::new();
//!     loop {
//!         ring.wait().await; // submits what the last turn has queued, sleeps if there is nothing to do
//!         ring.events(&mut events); // everything that has happened: sockets, and files through their futures
//!         for event in events.drain(..) {
//!             println!("{event:?}");
//!         }
//!     }
//! })?;
//! # drop(shard);
//! # Ok::<(), runtime::StartError>(())
//! ```
//!
//! Each folder imports only those listed above it:
//!
//! | folder | what it has |
//! |---|---|
//! | `sys` | the unsafe code: a safe io_uring, and the memory that it works on ([`Buffer`]) |
//! | `host` | what a process asks before it starts: [`check_host`], [`bind`], [`lock_dir`], [`allowed_cpus`], [`Limits`] |
//! | `wake` | how other threads reach a shard: [`Doorbell`], [`mailbox`], the watchdog |
//! | `ring` | [`Ring`]: sockets, one timer, and the reads, writes and syncs of files |
//! | `disk` | [`Disk`] and [`File`], which [`RealDisk`] and a simulated disk implement; [`ReadDisk`] for tools that only read |
//! | `shard` | [`spawn_shard`] and [`Context`]: a shard's thread and its background work |
//!
//! [`pulse`] lets long work pause, so that the shard goes on. [`probe`] has the marks and mutants of tests.
//!
//! # The executor's faults, and where they are dealt with
//!
//! glommio is pinned to 0.9.0. It can park with runnable tasks (`wake::watchdog`); wakers dropped by other threads can corrupt
//! memory (none ever leaves its thread but one that is never dropped: `wake`); executors leak at their end (they have none:
//! `shard::worker`); a panicking task takes its executor along (all code of a shard is polled under `catch_unwind`);
//! its direct files misread the end of a file and may take a disk for one with polled I/O (they are not used:
//! `disk::real`).

mod clock;
mod disk;
mod host;
pub mod probe;
pub mod pulse;
mod ring;
mod shard;
mod slots;
mod sys;
mod wake;

pub use clock::now;
pub use disk::{Disk, File, ReadDisk, ReadFile, RealDisk, RealFile, SyncMode, is_unreadable};
pub use host::{
    AddressMark, CoreLoad, CoreMeter, DirLock, HostReport, Limits, LockError, MeteredThread, Owner,
    StartError, Usage, allowed_cpus, bind, check_host, lock_dir, memory_available, owner_of_caller,
    owner_of_listener, prefer_cpus_of_disk, raise_descriptor_limit, share_dir, spare_small_memory,
};
pub use ring::{Event, KEEPALIVE, Ring};
pub use shard::worker::BLOCKING_THREADS;
pub use shard::{Context, REST, ShardPanicked, ShardSpec, ShardThread, spawn_shard};
pub use sys::{
    BLOCK_BYTES, Buffer, BufferMut, ListenerId, MappedBytes, MapsLarge, Part, ReceivedBuffer, SocketId,
    end_on_sigbus, prefetch, with_wide_vectors,
};
pub use wake::doorbell::Doorbell;
pub use wake::mailbox::{Mailbox, MailboxSender, mailbox};
pub use wake::watchdog::rescues;
