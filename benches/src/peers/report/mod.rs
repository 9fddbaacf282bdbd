//! The results as Markdown tables and SVG plots.

pub(super) mod pages;
mod plot;
mod section;
mod table;
#[cfg(test)]
mod tests;

pub(super) use self::plot::Rates;
pub(super) use self::section::{Figure, Section};
pub(super) use self::table::markdown;

/// All results of one run.
pub(super) struct Report {
    /// Sentences about the rounds, the machine and the versions.
    pub(super) setting: String,
    pub(super) sections: Vec<Section>,
}

/// The facts of this machine and of its disk.
pub(super) fn machine(device: &crate::disk::Device) -> String {
    let machine: Vec<String> = ringraft::cli::bench::machine()
        .iter()
        .filter(|(name, _)| *name != "load client")
        .map(|(name, value)| format!("{name}: {value}"))
        .collect();
    format!("{}; disk: {}", machine.join("; "), device.describe())
}
