//! A growing map: its rate on eight shards over one and on nine nodes over three, and the costs of a transaction over two ranges and of a move.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ringraft::{Builder, Client, Engine, Map, MapError, wait};

use super::{CELL_TIME, PUTS, cell, pair};
use crate::host;
use crate::peers::tables::control_group::ControlGroup;
use crate::peers::tables::figures::Figures;
use crate::peers::tables::lab::Lab;

const KEYS: u64 = 100_000;
/// The keys of the map whose upper half moves.
const LARGE_KEYS: u64 = 8_000_000;
/// The time for which the map may split by itself before its rate counts.
const SPLIT_TIME: Duration = Duration::from_secs(60);
/// The time for which it may spread over new nodes.
const SPREAD_TIME: Duration = Duration::from_secs(120);
const PERCENT_OF_CORE: u32 = 8;
/// The transfers in flight, each between two accounts of its own.
const TRANSFERS: u8 = 32;

/// One node. Its directory goes last.
struct Node {
    engine: Engine,
    _limits: Vec<ControlGroup>,
    _dir: tempfile::TempDir,
}

impl Node {
    fn start(lab: &Lab<'_>, shards: u16) -> Result<Node> {
        let node = Node::among(lab, 1, &[free_address(shards)], |node| node.shards(shards))?;
        node.engine.ready_blocking(SPLIT_TIME)?;
        Ok(node)
    }

    /// Starts the node `id` of those with these addresses.
    fn among(
        lab: &Lab<'_>,
        id: u16,
        peers: &[SocketAddr],
        settings: impl Fn(Builder) -> Builder,
    ) -> Result<Node> {
        let dir = tempfile::tempdir_in(lab.dir)?;
        let builder =
            (1..).zip(peers).fold(Engine::embedded(id, dir.path()), |own, (peer, at)| own.peer(peer, *at));
        Ok(Node { engine: settings(builder).start(Map::machine)?, _limits: Vec::new(), _dir: dir })
    }

    fn held(self) -> Result<Node> {
        let hold = |shard| {
            let name = format!("ringraft-{}-{shard}", self.engine.node().0);
            let thread = host::thread_named(std::process::id(), &name)?;
            ControlGroup::hold_thread(thread, PERCENT_OF_CORE)
        };
        Ok(Node { _limits: (0..self.engine.shards()).map(hold).collect::<Result<_>>()?, ..self })
    }
}

fn free_address(ports: u16) -> SocketAddr {
    ([127, 0, 0, 1], testkit::process::free_ports(ports)).into()
}

/// The largest share of the keys that one node holds.
fn largest_share(nodes: &[Node]) -> f64 {
    let (ranges, groups) = (nodes[0].engine.map_ranges(), nodes[0].engine.status().groups);
    let mut held = vec![0_u64; nodes.len()];
    for (key, _) in (0..KEYS).map(pair) {
        let (group, _) = ranges[ranges.partition_point(|(_, first)| first[..] <= key[..]) - 1];
        let voters = groups.iter().filter(|own| own.group == group).flat_map(|own| own.config.voters.iter());
        voters.for_each(|node| held[usize::from(node.0 - 1)] += 1);
    }
    held.into_iter().max().unwrap_or(0) as f64 / KEYS as f64
}

/// Has three nodes become nine beside the puts of a client. A call that fails ends the table.
fn grow(lab: &Lab<'_>, figures: &mut Figures) -> Result<()> {
    let peers = [(); 9].map(|()| free_address(1));
    let start = |id: u16| {
        let known = &peers[..id.max(3).into()];
        Node::among(lab, id, known, |node| node.shards(1).client(free_address(1)))?.held()
    };
    let mut nodes = Result::<Vec<_>>::from_iter((1..=3).map(start))?;
    nodes[0].engine.ready_blocking(SPLIT_TIME)?;
    wait(nodes[0].engine.grow_map())?;
    let map = wait(Client::to(nodes[0].engine.client_address()).connect())?.map()?;
    wait(map.load((0..KEYS).map(pair)))?;
    let before = cell("puts", || put(&map, 2 * CELL_TIME))?.1;
    std::thread::scope(|scope| {
        let load = scope.spawn(|| put(&map, SPREAD_TIME.mul_f64(lab.scope.scale)));
        for (id, peer) in (1..).zip(peers).skip(3) {
            let is_added = || nodes[0].engine.add_member_blocking(id, peer).is_ok();
            ensure!(testkit::poll::until(Instant::now() + SPREAD_TIME, is_added), "node {id} is not added");
            nodes.push(start(id)?);
        }
        load.join().expect("the load does not panic")
    })?;
    let after = cell("puts", || put(&map, 2 * CELL_TIME))?.1;
    figures.note("puts a second of a client on 3 nodes", before);
    figures.note("two minutes after 6 more have been added", after);
    figures.note("the ratio of these rates", after / before);
    figures.note("the largest share of the keys on one node", largest_share(&nodes));
    Ok(())
}

/// Puts random keys for a time, and returns their number.
fn put(map: &Map, time: Duration) -> Result<u64> {
    let (began, mut open, mut count) = (Instant::now(), VecDeque::new(), 0);
    while began.elapsed() < time {
        let (key, value) = pair(fastrand::u64(..KEYS));
        open.push_back(map.put(key, value));
        open.drain(..open.len().saturating_sub(4 * PUTS)).try_for_each(|answer| answer.wait())?;
        count += 1;
    }
    open.into_iter().try_for_each(|answer| answer.wait())?;
    Ok(count)
}

/// Makes transfers from the accounts under `a` to those under a letter, and returns their number.
fn transfer(map: &Map, letter: u8) -> Result<u64> {
    let began = Instant::now();
    let one = async |number: u8| {
        let mut count = 0;
        while began.elapsed() < CELL_TIME {
            map.transact(async |tx| {
                for key in [[b'a', number], [letter, number]] {
                    let balance = tx.get(key).await?.map_or(0, |old| old[0]);
                    tx.put(key, [balance.wrapping_add(1)]);
                }
                Ok::<_, MapError>(())
            })
            .await?;
            count += 1;
        }
        Ok::<u64, MapError>(count)
    };
    Ok(wait(futures_util::future::try_join_all((0..TRANSFERS).map(one)))?.into_iter().sum())
}

fn compare_shards(lab: &Lab<'_>, figures: &mut Figures) -> Result<()> {
    let puts = |side: usize| {
        let node = Node::start(lab, [1, 8][side])?.held()?;
        wait(node.engine.grow_map())?;
        let map = node.engine.map()?;
        put(&map, [CELL_TIME, SPLIT_TIME.mul_f64(lab.scope.scale)][side])?;
        Ok((cell("puts", || put(&map, 2 * CELL_TIME))?.1, node.engine.map_ranges().len()))
    };
    for [(one, _), (eight, ranges)] in lab.in_turns(puts)? {
        figures.note("puts a second on 1 shard", one);
        figures.note("on 8 shards, after a minute", eight);
        figures.note("the ratio of these", eight / one);
        figures.note("the ranges by then", ranges as f64);
    }
    Ok(())
}

fn await_ranges(engine: &Engine, count: usize) -> Result<()> {
    let has_all = || engine.map_ranges().len() == count;
    ensure!(testkit::poll::until(Instant::now() + SPREAD_TIME, has_all), "the move does not end");
    Ok(())
}

fn compare_transfers(lab: &Lab<'_>, figures: &mut Figures) -> Result<()> {
    let node = Node::start(lab, 2)?;
    let (engine, map) = (&node.engine, node.engine.map()?);
    let cpu_us = |letter| cell("transfers", || transfer(&map, letter)).map(|(.., cpu_us)| cpu_us);
    figures.note("µs of CPU for a transfer in a map that does not grow", cpu_us(b'b')?);
    wait(engine.grow_map())?;
    figures.note("in one that grows and has one range", cpu_us(b'b')?);
    wait(engine.split_map(b"m"))?;
    await_ranges(engine, 2)?;
    let [within, between] = [cpu_us(b'b')?, cpu_us(b'z')?];
    figures.note("within one of two ranges", within);
    figures.note("between two ranges", between);
    figures.note("the ratio of these two", between / within);
    Ok(())
}

/// Has half of a large map leave as files, and come back through the log.
fn compare_moves(lab: &Lab<'_>, figures: &mut Figures) -> Result<()> {
    let (node, keys) = (Node::start(lab, 2)?, lab.scaled(LARGE_KEYS));
    let (engine, map) = (&node.engine, node.engine.map()?);
    cell("load", || Ok(wait(map.load((0..keys).map(pair))).map(|_| keys)?))?;
    wait(engine.grow_map())?;
    let mut note = |rows: [&'static str; 2], order: &dyn Fn() -> Result<()>, ranges| {
        let (_, rate, cpu_us) =
            cell("move", || order().and_then(|()| await_ranges(engine, ranges)).map(|()| 1))?;
        figures.note(rows[0], 1.0 / rate);
        figures.note(rows[1], cpu_us / 1e6);
        anyhow::Ok(())
    };
    // The size of the range, which chooses the way, is measured from time to time.
    put(&map, CELL_TIME)?;
    note(
        ["seconds of a split of 8 million keys", "seconds of its CPU"],
        &|| Ok(wait(engine.split_map(&[0x80]))?),
        2,
    )?;
    let ranges = engine.map_ranges();
    let merge = || Ok(wait(engine.merge_groups(ranges[1].0, ranges[0].0))?);
    note(["seconds of the merge back", "seconds of CPU for that"], &merge, 1)
}

pub(in crate::peers::tables) fn measure(lab: &Lab<'_>) -> Result<Figures> {
    type Comparison = fn(&Lab<'_>, &mut Figures) -> Result<()>;
    let mut figures = Figures::default();
    if lab.wants("shards") {
        compare_shards(lab, &mut figures)?;
    }
    let others: [(_, Comparison); 3] =
        [("nodes", grow), ("transfers", compare_transfers), ("moves", compare_moves)];
    for (_, compare) in others.into_iter().filter(|(name, _)| lab.wants(name)) {
        (0..lab.scope.rounds).try_for_each(|_| compare(lab, &mut figures))?;
    }
    Ok(figures)
}
