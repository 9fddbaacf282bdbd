//! What a tool shows its user: tables, quantities and its exit code.

pub mod exit;
pub mod output;
pub mod quantity;
