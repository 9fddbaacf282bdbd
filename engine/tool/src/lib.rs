//! What the tools of `ringraft` and its load client share. Programs find it under `ringraft::cli`.

pub mod connection;
pub mod terminal;
