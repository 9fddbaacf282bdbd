//! `compare tables`: the tables of the page of benchmarks that need clusters of their own.

mod control_group;
pub(super) mod figures;
mod groups;
mod growth;
mod jobs;
mod lab;
mod map;
pub mod memory;
mod scripts;
mod shards;
mod site;
mod store;

use std::path::{Path, PathBuf};

use anyhow::{Error, Result, ensure};
use clap::ValueEnum;
use testkit::process::build_dir;

use self::figures::Figures;
use self::lab::{Lab, Scope};
use super::report::{machine, pages};
use super::servers::programs::{BENCHMARK, KVROCKS, Peer, Programs, REDIS, VALKEY};
use crate::disk::Device;

/// The flags of `compare tables`.
#[derive(clap::Args)]
pub struct Settings {
    /// Tables to measure.
    #[arg(value_enum, required = true)]
    tables: Vec<Table>,
    #[command(flatten)]
    scope: Scope,
    /// Where micromamba installs the pinned peers [default: `peers` beside this program].
    #[arg(long, value_name = "DIR")]
    peers: Option<PathBuf>,
    /// Also write the tables into docs/BENCHMARKS.md of this checkout. It has no place for `large`.
    #[arg(long, value_name = "CHECKOUT", conflicts_with = "only")]
    write: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Table {
    /// Events in JSON of eight times the memory, beside Kvrocks. Needs root and cgroups v1.
    Store,
    /// The same with values that do not compress. Needs root and cgroups v1.
    Noise,
    /// The same with values of 1 MB. Needs root and cgroups v1.
    Large,
    /// The events on ringraft alone, also with ten times the data and the memory. Needs root and cgroups v1.
    Tenfold,
    /// The data of `store` is overwritten without a pace, beside Kvrocks. Needs root and cgroups v1.
    Rewrite,
    /// A quarter of the data of `store` expires at once. Needs root and cgroups v1.
    Expiry,
    /// One of three nodes with that data loses its disk. Needs root and cgroups v1.
    Replace,
    /// Eight shards over one, each held to a share of a core. Needs root and cgroups v1.
    Shards,
    /// The rates on 1, 2, 4 and 8 such shards, for the plot of the README. Needs root and cgroups v1.
    Scaling,
    /// BullMQ, Celery and Sidekiq beside Valkey with two replicas.
    Jobs,
    /// Three nodes with 16 groups beside three with one.
    Groups,
    /// Pipelines at the same nodes, each held to a share of a core. Needs root and cgroups v1.
    Pipelines,
    /// Scripts and KEYS over two groups beside one.
    Scripts,
    /// A slot move beside a steady load.
    Move,
    /// Three nodes become nine, and lose one.
    Growth,
    /// Nine nodes over three, each held to a share of a core. Needs root and cgroups v1.
    Nodes,
    /// Nodes join three beside plain clients, each held to a share of a core. Needs root and cgroups v1.
    Joins,
    /// Fifty nodes rest, restart in turn, and lose a zone.
    Fifty,
    /// The memory of small and large values of each type, beside Redis.
    Memory,
    /// The map as a storage backend, beside fjall and redb.
    Map,
    /// A growing map on eight shards over one, and its transactions over two ranges. Needs root and cgroups v1.
    Ranges,
}

impl Table {
    fn name(self) -> String {
        self.to_possible_value().expect("no table is hidden").get_name().to_owned()
    }

    fn peers(self) -> &'static [Peer] {
        match self {
            Table::Store | Table::Noise | Table::Large => &[BENCHMARK, KVROCKS],
            Table::Tenfold | Table::Shards | Table::Scaling | Table::Groups | Table::Pipelines => {
                &[BENCHMARK]
            }
            Table::Rewrite => &[KVROCKS],
            Table::Jobs => &[VALKEY],
            Table::Memory => &[REDIS],
            _ => &[],
        }
    }

    fn measure(self, lab: &Lab<'_>) -> Result<Figures> {
        match self {
            Table::Store => store::beside_kvrocks(lab, &store::events()),
            Table::Noise => store::beside_kvrocks(lab, &store::noise(1000)),
            Table::Large => store::beside_kvrocks(lab, &store::noise(1_000_000)),
            Table::Tenfold => store::tenfold(lab),
            Table::Rewrite => store::rewrite(lab),
            Table::Expiry => store::expiry(lab),
            Table::Replace => store::replace(lab),
            Table::Shards => shards::measure(lab),
            Table::Scaling => shards::scaling(lab),
            Table::Jobs => jobs::measure(lab),
            Table::Groups => groups::measure(lab),
            Table::Pipelines => groups::pipelines(lab),
            Table::Scripts => scripts::measure(lab),
            Table::Move => growth::slot_move(lab),
            Table::Growth => growth::three_to_nine(lab),
            Table::Nodes => growth::nine_over_three(lab),
            Table::Joins => growth::joins(lab),
            Table::Fifty => growth::fifty(lab),
            Table::Memory => memory::measure(lab),
            Table::Map => map::measure(lab),
            Table::Ranges => map::ranges::measure(lab),
        }
    }
}

/// Measures each table in `dir`, prints it, and writes it into its place.
pub fn run(dir: &Path, Settings { tables, scope, peers, write }: &Settings) -> Result<()> {
    let peers = peers.clone().unwrap_or(build_dir().map_err(Error::msg)?.join("peers"));
    if let Some(checkout) = write {
        tables.iter().try_for_each(|table| pages::check_table(checkout, &table.name()))?;
    }
    for table in tables {
        let (name, programs) = (table.name(), Programs::find(&peers, table.peers().iter(), true)?);
        let figures = table.measure(&Lab { dir, programs: &programs, scope })?;
        ensure!(!figures.is_empty(), "--only matches no load of the table {name}");
        let text = format!(
            "{}\nThis is `compare tables {name} --rounds {} --scale {}`. {}\nAll ran on one machine ({}).\n",
            figures.text(),
            scope.rounds,
            scope.scale,
            programs.describe(),
            machine(&Device::of(dir)?),
        );
        println!("{text}");
        write.iter().try_for_each(|checkout| pages::write_table(checkout, &name, &text))?;
        if let (Table::Scaling, Some(checkout)) = (table, write) {
            pages::write_rates(checkout, &name, &shards::plot(&figures))?;
        }
    }
    Ok(())
}
