//! Real programs outlive real events. Every [program](programs::PROGRAMS) runs once in each of its [ways](Way) to find a node,
//! while a cluster goes through all [events](events::EVENTS).
//!
//! No process ends, no job or acknowledged write is lost, and no transaction is half applied. The test prints each program's
//! longest pause and its errors in each event. `RINGRAFT_FAILOVERS` may name the programs, ways and events to run.

mod control;
mod events;
mod grey;
mod journal;
mod programs;
mod site;

use std::collections::BTreeMap;

use testkit::needs;

use events::{EVENTS, Event};
use journal::now_ms;
use programs::{PROGRAMS, Way};
use site::{Setup, Site};

/// The rows of a table that `RINGRAFT_FAILOVERS` names. `None`: it names none of them.
fn named<T>(table: &'static [T], name: impl Fn(&T) -> &str) -> Option<Vec<&'static T>> {
    let words = std::env::var("RINGRAFT_FAILOVERS").ok()?;
    let rows: Vec<&T> =
        table.iter().filter(|row| words.split_whitespace().any(|word| word == name(row))).collect();
    (!rows.is_empty()).then_some(rows)
}

#[test]
fn real_programs_outlive_failovers() {
    run_events(Setup::Default);
}

#[test]
fn clients_follow_a_single_master() {
    run_events(Setup::SingleMaster);
}

#[test]
fn real_programs_outlive_a_frozen_disk() {
    run_events(Setup::TestDisks);
}

/// Takes the programs through the events of a setup.
fn run_events(setup: Setup) {
    let programs = named(PROGRAMS, |program| program.name)
        .unwrap_or_else(|| PROGRAMS.iter().filter(|program| program.is_short || needs::is_long()).collect());
    let mut ways = named(&Way::ALL, |way| way.name())
        .unwrap_or_else(|| Way::ALL.iter().filter(|way| way.is_short() || needs::is_long()).collect());
    ways.retain(|way| (**way == Way::Single) == (setup == Setup::SingleMaster));
    let mut events = named(EVENTS, |event| event.name).unwrap_or_else(|| {
        EVENTS.iter().filter(|event| event.short.contains(&setup) || needs::is_long()).collect()
    });
    events.retain(|event| event.long.contains(&setup));
    if ways.is_empty() || events.is_empty() {
        return needs::skip("long", "neither this form nor RINGRAFT_FAILOVERS has a way and an event for it");
    }
    let Some(mut site) = Site::start(setup, &programs, &ways) else { return };
    for run in &site.runs {
        site.faults
            .extend(run.journal.faults(0).map(|fault| format!("start: {} found that {fault}", run.name)));
        site.faults.extend(
            (run.journal.switches(0) > 0).then(|| format!("start: {} has changed its master", run.name)),
        );
    }
    for event in events {
        let began = now_ms();
        site.during = event.name;
        (event.happen)(&mut site);
        let ended = now_ms();
        site.settle();
        judge(&mut site, event, began, ended);
    }
    assert!(site.faults.is_empty(), "{}", site.faults.join("\n"));
}

/// Prints what each program has seen of an event, and notes the promises that were broken.
fn judge(site: &mut Site, event: &Event, began: u64, ended: u64) {
    println!("{} ({} ms)", event.name, ended - began);
    // The journals end here, and the checks below take a while.
    let settled = now_ms();
    for run in &site.runs {
        let mut errors: BTreeMap<String, usize> = BTreeMap::new();
        for error in run.journal.errors(began) {
            // Errors that differ only in a number are of one kind.
            let kind = error.split(|letter: char| letter.is_ascii_digit()).filter(|words| !words.is_empty());
            *errors.entry(kind.collect::<Vec<_>>().join("#").chars().take(120).collect()).or_default() += 1;
        }
        let (pause, count) = (run.journal.longest_pause(began, settled), errors.values().sum::<usize>());
        let (repeated, missed) = (run.journal.repeated(began), run.journal.missing(began, ended).len());
        println!(
            "  {:<20} longest pause {pause:>6} ms, {count:>3} errors, {repeated} repeated, {missed} missed",
            run.name
        );
        errors.iter().for_each(|(error, count)| println!("    {count:>5} x {error}"));
        let mut faults = run.faults(&site.cluster, began, event.is_invisible);
        let (closed, switched) = (run.journal.closings(began), run.journal.switches(began));
        if event.is_invisible && (count, repeated, closed, switched) != (0, 0, 0, 0) {
            faults.push(format!(
                "noticed it: {repeated} repeated, {closed} closed, {switched} changes of master, errors {errors:?}"
            ));
        }
        site.faults.extend(faults.iter().map(|fault| format!("{}: {} {fault}", event.name, run.name)));
    }
}
