//! The settings of `ringraft serve`, which are the [`Options`] of a node, and what its addresses are.

pub use crate::address::{Address, Peer as Member};
pub use crate::options::{
    Kind, Layers, Options, Options as Settings, Origin, SETTINGS, ServeArgs, Setting, SettingsError,
};
pub use net::slot::Redirect;
