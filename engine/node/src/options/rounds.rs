//! The setting `rounds`.

use std::str::FromStr;

/// When a node bundles its clients' commands, and applies bundles on several shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rounds {
    /// When the load needs more than one core.
    #[default]
    Auto,
    /// Under any load, and with workers that are drawn at random. That is slow, and serves tests.
    Always,
    /// It makes no bundles, and applies those of other nodes in series.
    Never,
}

impl FromStr for Rounds {
    type Err = String;

    fn from_str(text: &str) -> Result<Rounds, String> {
        match text.to_ascii_lowercase().as_str() {
            "auto" => Ok(Rounds::Auto),
            "always" => Ok(Rounds::Always),
            "never" => Ok(Rounds::Never),
            _ => Err("say auto, always or never".to_owned()),
        }
    }
}
