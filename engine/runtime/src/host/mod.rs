//! The machine that the process runs on: whether shards can start there (`check`, `refusal`), what the process claims
//! (`claims`), whose a socket is (`owners`), where nodes are expected (`marks`),
//! which cores serve its disk (`interrupts`), and what it may use and has used (`limits`, `usage`, `cores`).

mod check;
mod claims;
mod cores;
mod interrupts;
mod limits;
mod marks;
mod owners;
pub(crate) mod refusal;
mod usage;

pub use check::{HostReport, allowed_cpus, check_host, raise_descriptor_limit};
pub(crate) use check::{check_memlock, pin_thread};
pub use claims::{DirLock, LockError, bind, lock_dir, share_dir};
pub use cores::{CoreLoad, CoreMeter, MeteredThread};
pub use interrupts::prefer_cpus_of_disk;
pub use limits::{Limits, memory_available, spare_small_memory};
pub use marks::AddressMark;
pub use owners::{Owner, owner_of_caller, owner_of_listener};
pub use refusal::StartError;
pub use usage::Usage;
