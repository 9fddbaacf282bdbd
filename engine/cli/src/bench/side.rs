//! A side of a comparison: one server or cluster, and its results.

use super::server::Profile;
use crate::arguments::settings::Address;
use load::Findings;
use load::spread::Spread;
use serde::Serialize;
use std::str::FromStr;
use tool::terminal::exit::Failure;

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
    /// The side's title in reports: its name, or else its product, with its first address.
    pub(super) fn title(&self, profile: &Profile) -> String {
        let name = self.name.clone().or_else(|| profile.version.clone());
        format!("{} at {}", name.as_deref().unwrap_or("server"), self.targets[0])
    }
}

/// The number of a cluster's groups of keys. `None`: it is another product.
pub(super) fn groups(targets: &[std::net::SocketAddr], is_ringraft: bool) -> Option<usize> {
    is_ringraft.then(|| crate::cluster::status::layout(targets).ok())?.map(|layout| layout.groups.len())
}

/// The result of one side: the findings of a run, or the curve of a sweep.
pub(super) trait Outcome: Serialize + Clone {
    /// Takes the rate of the preload from the first run, which alone may have had one.
    fn take_preload_of(&mut self, _first: &Self) {}
    /// The result for a terminal.
    fn text(&self) -> String;

    /// The name and the value of the figure by which sides are compared.
    fn headline(&self) -> (&'static str, Option<f64>);

    /// A value of that figure with its unit.
    fn figure(&self, value: f64) -> String;

    /// Whether Ctrl-C has cut it short.
    fn is_interrupted(&self) -> bool;

    /// The findings that a reader must not miss.
    fn warnings(&self) -> Vec<String>;

    /// The failure, if any, with which the command ends.
    fn judge(&self) -> Result<(), Failure>;

    /// The cards, charts and tables of the report's page.
    fn body(sides: &[Measured<Self>]) -> String;
}

/// A side that was measured.
#[derive(Debug, Serialize)]
pub(super) struct Measured<T = Findings> {
    pub(super) server: String,
    #[serde(flatten)]
    pub(super) profile: Profile,
    /// The warnings of all runs.
    pub(super) warnings: Vec<String>,
    /// Those of them that do not follow from the findings.
    #[serde(skip)]
    remarks: Vec<String>,
    /// The groups of a ringraft cluster before and after the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) groups: Option<[usize; 2]>,
    /// For each node of a ringraft cluster that got requests, whether several cores applied them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) cores: Vec<String>,
    /// The only run, or the median one.
    #[serde(flatten)]
    pub(super) findings: T,
    /// The spread of the headline figure over the finished runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    spread: Option<Spread>,
    /// All runs in their order, if there are several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    runs: Vec<T>,
}

/// The headline figure of a run that came to its end. A sweep that has kept no rate counts as 0.
fn finished_figure<T: Outcome>(run: &T) -> Option<f64> {
    (!run.is_interrupted()).then(|| run.headline().1.unwrap_or(0.0))
}

impl<T: Outcome> Measured<T> {
    /// A side after its first run.
    pub(super) fn new(server: String, profile: Profile, findings: T) -> Measured<T> {
        let warnings = findings.warnings();
        Measured {
            server,
            profile,
            warnings,
            remarks: Vec::new(),
            groups: None,
            cores: Vec::new(),
            findings,
            spread: None,
            runs: Vec::new(),
        }
    }

    /// Adds a warning, unless it has that one.
    pub(super) fn warn(&mut self, text: String) {
        if !self.remarks.contains(&text) {
            self.remarks.push(text.clone());
            self.warnings.push(text);
        }
    }

    /// Adds the next run of the same side.
    pub(super) fn add(&mut self, next: Measured<T>) {
        if self.runs.is_empty() {
            self.runs.push(self.findings.clone());
        }
        self.runs.push(next.findings);
        self.groups = self.groups.zip(next.groups).map(|([before, _], [_, after])| [before, after]);
        self.cores = next.cores;
        self.spread = Spread::of(self.runs.iter().filter_map(finished_figure).collect());
        let median = self
            .spread
            .and_then(|spread| self.runs.iter().find(|run| finished_figure(*run) == Some(spread.median)));
        self.findings = median.unwrap_or(&self.runs[0]).clone();
        self.findings.take_preload_of(&self.runs[0]);
        let of_run = |(number, run): (u32, &T)| {
            run.warnings().into_iter().map(move |text| format!("run {number}: {text}"))
        };
        self.warnings = (1..).zip(&self.runs).flat_map(of_run).chain(self.remarks.clone()).collect();
        next.remarks.into_iter().for_each(|text| self.warn(text));
    }

    /// The failure of the first run that has one.
    pub(super) fn judge(&self) -> Result<(), Failure> {
        self.runs.iter().chain([&self.findings]).try_for_each(T::judge)
    }

    /// The figure of each run and their spread, if there are several.
    pub(super) fn runs_text(&self) -> Vec<String> {
        let each = Vec::from_iter(self.runs.iter().map(|run| match finished_figure(run) {
            Some(value) => run.figure(value),
            None if run.is_interrupted() => "interrupted".to_owned(),
            None => "none".to_owned(),
        }));
        let name = self.findings.headline().0;
        let each = (!each.is_empty()).then(|| format!("{name} of each run: {}", each.join(", ")));
        let spread = self.spread.map(|Spread { runs, min, max, deviation_percent, .. }| {
            let [min, max] = [min, max].map(|value| self.findings.figure(value));
            format!("this is the median of {runs} runs from {min} to {max}, standard deviation {deviation_percent:.1} %")
        });
        spread.into_iter().chain(each).collect()
    }

    /// The words behind its ratio to `first`, if the runs of the two do not tell them apart.
    pub(super) fn doubt(&self, first: &Measured<T>) -> &'static str {
        let overlaps = self.spread.zip(first.spread).is_some_and(|(own, first)| own.overlaps(&first));
        if overlaps { ", which is within the spread of the runs" } else { "" }
    }

    /// Its groups in words.
    pub(super) fn groups_text(&self) -> Option<String> {
        self.groups.map(|[before, after]| format!("{before} before the run, {after} after it"))
    }

    /// The result for a terminal.
    pub(super) fn text(&self) -> String {
        self.findings.text()
            + &String::from_iter(self.runs_text().iter().flat_map(|text| ["\n", text]))
            + "\n"
            + &self.profile.sentence()
            + &self.groups_text().map(|groups| format!("\ngroups: {groups}")).unwrap_or_default()
            + &String::from_iter(self.cores.iter().flat_map(|text| ["\ncores: ", text]))
    }

    /// Its headline figure over that of `first`; none if that answered nothing.
    pub(super) fn ratio_to(&self, first: &Measured<T>) -> Option<f64> {
        let [own, first] = [self, first].map(|side| side.findings.headline().1);
        Some(own? / first.filter(|first| *first > 0.0)?)
    }
}
