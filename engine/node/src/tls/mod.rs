//! TLS between the ring and the shard: clients may speak it at the same ports as plain RESP, and peers that share a secret always do.
//!
//! The shard knows nothing of it. [`Sockets`] stands between its driver and the ring: bytes are decrypted on their way in and encrypted on
//! their way out, and a peer is connected when it has proved itself.

#[cfg(feature = "tls")]
mod clients;
#[cfg(feature = "tls")]
pub mod files;
#[cfg(feature = "tls")]
mod peers;
#[cfg(not(feature = "tls"))]
mod plain;
#[cfg(feature = "tls")]
mod provider;
#[cfg(feature = "tls")]
mod session;
#[cfg(feature = "tls")]
mod sockets;
#[cfg(feature = "tls")]
pub mod words;

#[cfg(not(feature = "tls"))]
pub(crate) use plain::{Sockets, Tls, password_of};
#[cfg(feature = "fuzzing")]
pub use provider::strangers_words;
#[cfg(feature = "tls")]
pub(crate) use {provider::Tls, provider::password_of, sockets::Sockets};
