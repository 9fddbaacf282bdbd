//! The results as Markdown tables and SVG plots.

pub(super) mod pages;
mod plot;
mod section;
mod table;
#[cfg(test)]
mod tests;

pub(super) use self::section::{Figure, Section};
pub(super) use self::table::markdown;

/// All results of one run.
pub(super) struct Report {
    /// Sentences about the rounds, the machine and the versions.
    pub(super) setting: String,
    pub(super) sections: Vec<Section>,
}
