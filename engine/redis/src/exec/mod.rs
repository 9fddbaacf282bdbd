//! What a group does with an entry or a question: it checks, screens, decides and applies it.
//!
//! This layer knows no connection. It reaches a command's functions through its [`Operation`](operation::Operation).

pub(crate) mod borrowing;
pub(crate) mod broadcast;
pub(crate) mod calls;
pub(crate) mod carrying;
pub(crate) mod counters;
pub(crate) mod deciding;
pub mod notice;
pub(crate) mod operation;
pub mod pieces;
pub(crate) mod rehearsal;
pub mod screen;
pub(crate) mod scripts;
pub(crate) mod strings;
pub mod users;
pub(crate) mod waiting;
pub(crate) mod walks;
pub(crate) mod work;
