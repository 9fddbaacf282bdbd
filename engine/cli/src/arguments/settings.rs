//! The settings of `ringraft serve`, which are the [`Options`] of a node, and its address types.

pub use net::slot::Redirect;
pub use node::base::address::{Address, Peer as Member};
pub use node::options::{
    Kind, Layers, Options, Options as Settings, Origin, SETTINGS, ServeArgs, Setting, SettingsError,
};
