//! TLS between the ring and the shard. Clients may use TLS at the plain RESP ports; peers with a secret always use it.
//!
//! The shard is unaware of TLS. `Sockets` sits between the shard's driver and the ring: it decrypts incoming bytes,
//! encrypts outgoing bytes, and reports a peer as connected once the peer has proved that it knows the secret.

mod asking;
#[cfg(feature = "tls")]
mod clients;
#[cfg(feature = "tls")]
pub mod files;
mod pages;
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

pub use asking::AskError;
pub(crate) use pages::PageStream;
#[cfg(not(feature = "tls"))]
pub(crate) use plain::{Sockets, Tls, TlsState, password_of};
#[cfg(feature = "fuzzing")]
pub use provider::strangers_words;
#[cfg(feature = "tls")]
pub(crate) use {provider::Tls, provider::password_of, sockets::Sockets, sockets::TlsState};
