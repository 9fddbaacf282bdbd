//! What the messages of the handshake and of forming are made of: addresses, cluster ids, and the writer and reader
//! of their fields. `handshake` exports the public names.

mod address;
mod cluster_id;
mod error;
mod fields;

pub use address::{Address, AddressError, HOST_BYTES_MAX};
pub use cluster_id::ClusterId;
pub use error::{HANDSHAKE_VERSION, HandshakeError, HandshakeFault};
pub(crate) use fields::{Fields, Writer};
