//! A side of a comparison: one server or cluster, and what it says about itself.

use crate::arguments::settings::Address;
use load::Findings;
use serde::Serialize;
use std::str::FromStr;
use tool::connection::client::Client;
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

/// Products by the field of INFO that holds their version. All of them have the last one.
const PRODUCTS: [(&str, &str); 4] = [
    ("ringraft_version:", "ringraft"),
    ("valkey_version:", "Valkey"),
    ("dragonfly_version:", "Dragonfly"),
    ("redis_version:", "Redis"),
];

/// The servers of a side: `[NAME=]HOST:PORT,...`.
#[derive(Debug, Clone)]
pub struct Side {
    pub(super) name: Option<String>,
    pub(super) targets: Vec<Address>,
}

impl FromStr for Side {
    type Err = String;

    fn from_str(text: &str) -> Result<Side, String> {
        let (name, targets) = text.rsplit_once('=').map_or((None, text), |(name, rest)| (Some(name), rest));
        let targets = targets.split(',').map(Address::of_target);
        Ok(Side { name: name.map(str::to_owned), targets: targets.collect::<Result<_, _>>()? })
    }
}

impl Side {
    /// The side's title in reports: its name, or else the product that `server` reports, with its first address.
    pub(super) fn title(&self, server: &mut Client) -> String {
        let name = self.name.clone().or_else(|| product(server));
        format!("{} at {}", name.as_deref().unwrap_or("server"), self.targets[0])
    }
}

/// The number of a cluster's groups of keys. `None`: it is another product.
pub(super) fn groups(targets: &[std::net::SocketAddr], is_ringraft: bool) -> Option<usize> {
    is_ringraft.then(|| crate::cluster::status::layout(targets).ok())?.map(|layout| layout.groups.len())
}

pub(super) fn is_ringraft(server: &mut Client) -> bool {
    product(server).is_some_and(|product| product.starts_with("ringraft"))
}

fn product(server: &mut Client) -> Option<String> {
    let info = server.ask(&[b"INFO", b"server"], |reply| match reply {
        Reply::Bulk(text) => Ok(String::from_utf8_lossy(text).into_owned()),
        _ => Err("INFO is no text".into()),
    });
    let info = info.ok()?;
    PRODUCTS.iter().find_map(|(field, product)| {
        let version = info.lines().find_map(|line| line.strip_prefix(field))?;
        Some(format!("{product} {version}"))
    })
}

/// The result of one side: the findings of a run, or the curve of a sweep.
pub(super) trait Outcome: Serialize + Sized {
    /// The result for a terminal.
    fn text(&self) -> String;

    /// The name and the value of the figure by which sides are compared.
    fn headline(&self) -> (&'static str, Option<f64>);

    /// The failure, if any, with which the command ends.
    fn judge(&self) -> Result<(), Failure>;

    /// The cards, charts and tables of the report's page.
    fn body(sides: &[Measured<Self>]) -> String;
}

/// A side that was measured.
#[derive(Debug, Serialize)]
pub(super) struct Measured<T = Findings> {
    pub(super) server: String,
    /// The groups of a ringraft cluster before and after the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) groups: Option<[usize; 2]>,
    /// For each node of a ringraft cluster that got requests, whether several cores applied them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) cores: Vec<String>,
    #[serde(flatten)]
    pub(super) findings: T,
}

impl<T: Outcome> Measured<T> {
    /// Its groups in words.
    pub(super) fn groups_text(&self) -> Option<String> {
        self.groups.map(|[before, after]| format!("{before} before the run, {after} after it"))
    }

    /// The result for a terminal.
    pub(super) fn text(&self) -> String {
        self.findings.text()
            + &self.groups_text().map(|groups| format!("\ngroups: {groups}")).unwrap_or_default()
            + &String::from_iter(self.cores.iter().flat_map(|text| ["\ncores: ", text]))
    }

    /// Its headline figure over that of `first`; none if that answered nothing.
    pub(super) fn ratio_to(&self, first: &Measured<T>) -> Option<f64> {
        let [own, first] = [self, first].map(|side| side.findings.headline().1);
        Some(own? / first.filter(|first| *first > 0.0)?)
    }
}
