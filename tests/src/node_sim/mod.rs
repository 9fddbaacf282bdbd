//! A whole cluster in one thread: production shards, logs, snapshots and state machines in a simulated world of machines,
//! disks, links, clients and an operator. One seed makes one life; the same seed makes the same life.
//!
//! `world` holds everything and lets the next thing happen; `net`, `machine`, `weather` are what there is;
//! `sockets`, `process`, `chaos`, `clients`, `operator` are what happens; `checks` is what must never be, `calm` what must be
//! in the end.

mod answers;
mod backups;
pub mod balancing_scripts;
pub mod bundle_scripts;
mod by_index;
mod caller;
mod calm;
mod chaos;
mod checks;
mod clients;
pub mod clock_scripts;
pub mod cold_scripts;
pub mod compaction_scripts;
pub mod connection_scripts;
pub mod counting_scripts;
pub mod deadline_scripts;
mod disks;
mod embedder;
mod expiring;
pub mod extract_scripts;
pub mod failover_scripts;
pub mod founding;
pub mod full_disks;
pub mod grey_scripts;
pub mod group_state_scripts;
mod home;
mod images;
pub mod library;
pub mod limit_scripts;
pub mod listener_scripts;
mod listeners;
pub mod long_work;
mod machine;
pub mod marks;
pub mod message_scripts;
mod moves;
pub mod moving_scripts;
pub mod mutants;
mod net;
mod operator;
mod placing;
pub mod placing_scripts;
mod process;
pub mod profile;
pub mod race_scripts;
pub mod read_scripts;
pub mod redis_scripts;
mod regrouping;
mod restored;
pub mod run;
pub mod script;
pub mod scripts;
mod sockets;
mod spanning;
pub mod spanning_scripts;
pub mod stage_scripts;
pub mod storage_scripts;
mod told;
mod transactions;
pub mod transfer_scripts;
mod typed;
mod versions;
mod watching;
mod weather;
mod witnessed;
mod world;
pub mod wrong_disk_scripts;

use crate::core_sim::violation::violated;

fn violated_if(is_wrong: bool, check: &'static str, text: impl FnOnce() -> String) {
    if is_wrong {
        violated(check, text());
    }
}
