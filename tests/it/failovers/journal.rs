//! The reports of one program's processes. Times are milliseconds since 1970.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

pub fn now_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).expect("a sane clock");
    u64::try_from(since_1970.as_millis()).expect("a sane clock")
}

/// The word after the time in a line `@ TIME KIND TEXT`, with the text.
#[derive(Debug, PartialEq, Eq)]
enum Report {
    /// The server has acknowledged the job, message or write of this number. Numbers rise from 1.
    Acked(u64),
    /// The job has run, the message has arrived, or the write is complete.
    Done(u64),
    /// The subscriber's connection has ended.
    Closed,
    /// The program has changed its master.
    Switched,
    /// The program has seen an error and goes on.
    Error(String),
    /// The program has seen a wrong result.
    Fault(String),
}

/// The reports with their times. Those of one process are in order.
#[derive(Default)]
pub struct Journal(Vec<(u64, Report)>);

impl Journal {
    /// Takes a line of a process's output. Other lines than reports are left out.
    pub fn add(&mut self, line: &str) {
        let mut words = line.splitn(4, ' ');
        let (Some("@"), Some(time), Some(kind)) = (words.next(), words.next(), words.next()) else { return };
        let text = words.next().unwrap_or_default();
        let number = |text: &str| text.parse().unwrap_or_else(|_| panic!("an odd report: {line}"));
        let report = match kind {
            "acked" => Report::Acked(number(text)),
            "done" => Report::Done(number(text)),
            "closed" => Report::Closed,
            "switched" => Report::Switched,
            "error" => Report::Error(text.to_owned()),
            _ => Report::Fault(text.to_owned()),
        };
        self.0.push((number(time), report));
    }

    fn between(&self, from: u64, to: u64) -> impl Iterator<Item = &Report> {
        self.0.iter().filter(move |(time, _)| (from..=to).contains(time)).map(|(_, report)| report)
    }

    pub fn acked(&self, from: u64, to: u64) -> impl Iterator<Item = u64> {
        self.between(from, to)
            .filter_map(|report| if let Report::Acked(number) = report { Some(*number) } else { None })
    }

    /// The time and the number of each [`Report::Done`].
    fn done(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().filter_map(|(time, report)| {
            if let Report::Done(number) = report { Some((*time, *number)) } else { None }
        })
    }

    pub fn errors(&self, since: u64) -> impl Iterator<Item = &str> {
        self.between(since, u64::MAX)
            .filter_map(|report| if let Report::Error(text) = report { Some(&**text) } else { None })
    }

    pub fn faults(&self, since: u64) -> impl Iterator<Item = &str> {
        self.between(since, u64::MAX)
            .filter_map(|report| if let Report::Fault(text) = report { Some(&**text) } else { None })
    }

    pub fn closings(&self, since: u64) -> usize {
        self.between(since, u64::MAX).filter(|report| **report == Report::Closed).count()
    }

    pub fn switches(&self, since: u64) -> usize {
        self.between(since, u64::MAX).filter(|report| **report == Report::Switched).count()
    }

    /// Whether a number is done that was first sent after `time`.
    pub fn works_since(&self, time: u64) -> bool {
        self.acked(time, u64::MAX).next().is_some_and(|first| self.done().any(|(_, number)| number > first))
    }

    /// The numbers that were acknowledged between two times and are not done.
    pub fn missing(&self, from: u64, to: u64) -> Vec<u64> {
        let done: BTreeSet<u64> = self.done().map(|(_, number)| number).collect();
        self.acked(from, to).filter(|number| !done.contains(number)).collect()
    }

    /// The missing numbers up to `to`, less one for each crash at which one was on its way to the worker.
    pub fn missing_despite(&self, crashes: &[u64], to: u64) -> Vec<u64> {
        let mut missing = self.missing(0, to);
        for crash in crashes {
            let sent = 1 + self.acked(0, *crash).max().unwrap_or(0);
            let done =
                self.done().filter(|(time, _)| time <= crash).map(|(_, number)| number).max().unwrap_or(0);
            if let Some(place) = missing.iter().position(|number| (done + 1..=sent).contains(number)) {
                missing.remove(place);
            }
        }
        missing
    }

    /// The acknowledged messages that a subscriber has skipped, although its connection has not ended.
    pub fn skipped(&self, since: u64) -> Vec<u64> {
        let (missing, mut skipped, mut last) = (self.missing(0, u64::MAX), Vec::new(), None);
        for (time, report) in &self.0 {
            match report {
                Report::Closed => last = None,
                Report::Done(number) => {
                    let gap = last
                        .replace(*number)
                        .filter(|_| *time >= since)
                        .map_or(0..0, |last| last + 1..*number);
                    skipped.extend(gap.filter(|number| missing.contains(number)));
                }
                _ => {}
            }
        }
        skipped
    }

    /// How often a number was done again.
    pub fn repeated(&self, since: u64) -> usize {
        let mut seen = BTreeSet::new();
        self.done().filter(|(time, number)| !seen.insert(*number) && *time >= since).count()
    }

    /// The longest time in which nothing was done.
    pub fn longest_pause(&self, from: u64, to: u64) -> u64 {
        let mut times: Vec<u64> =
            self.done().map(|(time, _)| time.clamp(from, to)).chain([from, to]).collect();
        times.sort_unstable();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
    }
}

#[test]
fn a_journal_shows_lost_jobs_skipped_messages_and_pauses() {
    let mut journal = Journal::default();
    let reports = "10 acked 1;11 done 1;20 acked 2;30 acked 3;40 acked 4;41 done 4;42 done 4;45 closed;50 acked 5;60 acked 6;61 done 6";
    reports.split(';').for_each(|report| journal.add(&format!("@ {report}")));
    journal.add("a worker's banner");
    assert_eq!((journal.missing(0, 99), journal.skipped(0)), (vec![2, 3, 5], vec![2, 3]));
    assert_eq!(journal.missing_despite(&[35], 99), [3, 5], "a crash excuses one job");
    assert_eq!(
        journal.missing_despite(&[5, 65], 99),
        [2, 3, 5],
        "and none that was sent later or lost earlier"
    );
    assert_eq!(
        (journal.repeated(0), journal.longest_pause(0, 70), journal.longest_pause(45, 99)),
        (1, 30, 38)
    );
    assert!(journal.works_since(50) && !journal.works_since(51));
}
