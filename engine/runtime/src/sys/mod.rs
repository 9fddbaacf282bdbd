//! The only unsafe code of the crate: memory that the kernel works on while an operation is in flight, a signal handler,
//! the handle of a running fiber, an allocator, a prefetch, wide vectors, and system calls that `rustix` lacks.
//!
//! [`Uring`] is a safe ring: whoever starts an [`Operation`] gives away all memory and file descriptors it uses, and
//! gets them back with its completion, never before. `buffer` and `ids` are safe code: they stand here because
//! operations own buffers and name sockets.
#![allow(unsafe_code)]

mod allocator;
mod blocks;
mod buffer;
mod eventfd;
pub(crate) mod fiber;
mod ids;
mod lent;
mod only_user;
mod operation;
mod prefetch;
mod receive_pool;
mod sigbus;
mod tcp_info;
mod uring;
mod vectors;

pub use allocator::MapsLarge;
pub use blocks::BLOCK_BYTES;
pub use buffer::{Buffer, BufferMut};
pub(crate) use eventfd::EventfdReader;
pub use ids::{ListenerId, SocketId};
pub(crate) use lent::{Lent, Pinned};
pub(crate) use only_user::is_only_user;
pub(crate) use operation::{Gathered, Operation, Target, WriteKind};
pub use operation::{MappedBytes, Part};
pub use prefetch::prefetch;
pub use receive_pool::ReceivedBuffer;
pub use sigbus::end_on_sigbus;
pub(crate) use tcp_info::bytes_acknowledged;
pub(crate) use uring::{Completion, Uring, probe_ring};
pub use vectors::with_wide_vectors;
