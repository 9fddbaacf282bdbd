//! The quick tests, which `cargo test --workspace` runs. They need no other program, no root and no optimised build.

mod clusters;
mod core_sim;
mod manual;
mod node_sim;
mod raftlog;
mod tidy;
