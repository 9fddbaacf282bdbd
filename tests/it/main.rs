//! The heavy tests: real clusters under faults, real clients, and the scenarios of the simulator.
//!
//! They need an optimised build. `.ci/run heavy` runs all of them, and `.ci/run only NAME` a chosen one.

mod access;
mod addresses;
mod backups;
mod bad_disk;
mod bad_input;
mod balance;
mod clients;
mod closing;
mod cluster_clients;
mod compactions;
mod connections;
mod containers;
mod core_partitions;
mod crowds;
mod data_dir;
mod deploying;
mod every_command;
mod export;
mod failovers;
mod first_steps;
mod founding;
mod functions;
mod groups;
mod growing;
mod guide;
mod half_broken;
mod harness;
mod import;
mod import_sources;
mod kill;
mod large;
mod limits;
mod log_tool;
mod long_work;
mod loop_device;
mod membership;
mod memory;
mod merged;
mod metrics;
mod notices;
mod partitions;
mod pauses;
mod power;
mod programs;
mod readiness;
mod released;
mod repeatable;
mod replies;
mod requests;
mod rest;
mod returning;
mod room;
mod rotten;
mod scripted_sim;
mod scripts;
mod sentinel;
mod served;
mod service;
mod service_backups;
mod shards;
mod snapshot_life;
mod snapshot_tool;
mod spanning;
mod truth;
mod typed_input;
mod upgrade;
mod watches;
mod watching;
mod ways_back;
mod wrong_disk;

/// The allocator of the other simulations, for the scripts. With that of the C library they take longer, and the heap grows with each seed.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
