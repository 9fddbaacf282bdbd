//! The connection of a tool to a cluster: login, TLS, and a codec for RESP that shares no code with the server's.

pub mod access;
pub mod client;
pub mod resp;
pub mod tls;
