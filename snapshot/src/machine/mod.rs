//! The border to a state machine: the traits by which its entries are saved and checked (`frozen`), and the catching
//! of its panics (`panics`).

pub(crate) mod frozen;
pub(crate) mod panics;
