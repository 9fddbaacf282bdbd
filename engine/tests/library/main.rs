//! The crate `ringraft` as a program uses it. All of these tests are one binary, so that the engine is linked once.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

#[cfg(feature = "cli")]
mod bench;
#[cfg(feature = "cli")]
mod cli;
mod embedding;
mod ends;
mod kv_snapshots;
mod leases;
mod local_cluster;
mod machines;
mod map;
mod membership;
mod pages;
mod regrouping;
mod released;
mod service;
mod snapshots;

/// An address on loopback that no other test gets, and that the kernel gives to no other socket.
fn free_address() -> std::net::SocketAddr {
    ([127, 0, 0, 1], testkit::process::free_ports(1)).into()
}
