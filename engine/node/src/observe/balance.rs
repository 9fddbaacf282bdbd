//! The JSON behind `RINGRAFT BALANCE STATUS`. `ringraft balance status` parses it.

use std::fmt::{self, Write};

use raft::Time;

use super::status::write_text;
use crate::balance::Balancer;
use crate::base::placement::Placement;
use crate::directory::Directory;
use crate::options::Options;

/// How the balancer of this node stands, which leads group 0.
pub(crate) fn json(balancer: &Balancer, directory: &Directory, options: &Options, now: Time) -> String {
    let mut out = String::new();
    write_all(&mut out, balancer, directory, options, now).expect("writing into a string cannot fail");
    out
}

fn write_all(
    out: &mut String,
    balancer: &Balancer,
    directory: &Directory,
    options: &Options,
    now: Time,
) -> fmt::Result {
    let (members, table) = (directory.members(), directory.table());
    let (is_on, pause) = (balancer.is_on(&members), balancer.pause(now, &members, &table));
    let why_off = match (members.balance(), balancer.unwilling(&members)) {
        (Some(_), _) => "it was turned off".to_owned(),
        (None, Some(node)) => {
            format!("node {node} runs with --groups or --redirect moved, or an older release has set it up")
        }
        (None, None) => "no node has asked for it".to_owned(),
    };
    write!(out, "{{\"on\":{is_on},\"group_bytes_max\":{},\"why_off\":", options.group_mib.bytes())?;
    write_text(out, (!is_on).then_some(&why_off))?;
    out.push_str(",\"waits_for\":");
    write_text(out, pause.map(|pause| pause.to_string()).as_deref())?;
    out.push_str(",\"findings\":[");
    let lasting = balancer.findings.iter().filter(|_| pause.is_none()).map(|lasting| {
        let seconds = lasting.due.saturating_sub(now).as_millis().div_ceil(1000);
        (lasting.finding.to_string(), (is_on && lasting.finding.is_move()).then_some(seconds))
    });
    let kept_whole = balancer.planner.kept_whole.iter().map(|kept| (kept.to_string(), None));
    for (place, (text, seconds)) in lasting.chain(kept_whole).enumerate() {
        out.push_str(if place > 0 { ",{\"text\":" } else { "{\"text\":" });
        write_text(out, Some(&text))?;
        let due = seconds.map_or("null".to_owned(), |seconds| seconds.to_string());
        write!(out, ",\"due_in_seconds\":{due}}}")?;
    }
    let mut shards = Vec::new();
    for (node, load) in balancer.loads() {
        let placement =
            Placement { shards: u16::try_from(load.cores.len()).unwrap_or(u16::MAX), ..directory.placement };
        for (shard, core) in (0..).zip(&load.cores) {
            let groups = table
                .hosted_by(placement, shard)
                .filter(|group| group.0 > 0 && table.placing.holds(*group, node));
            let mib = groups.clone().map(|group| directory.groups.bytes(group)).sum::<u64>() >> 20;
            let groups = Vec::from_iter(groups.map(|group| group.to_string())).join(",");
            let (busy, room) = (core.busy / 10, core.room / 10);
            shards.push(format!(
                "{{\"node\":{node},\"shard\":{shard},\"busy_percent\":{busy},\"room_percent\":{room},\"groups\":[{groups}],\"mib\":{mib}}}"
            ));
        }
    }
    write!(out, "],\"shards\":[{}]}}", shards.join(","))
}
