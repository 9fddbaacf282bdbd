//! What a node says of its cores and its requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::slot::SLOT_COUNT;
use raft::GroupId;
use runtime::CoreLoad;

use super::profile::Profile;
use crate::app::traffic::{SAMPLES_MAX, Sample, Traffic};
use crate::members::encoding::{Fields, Malformed, put_u16, put_u32, put_u64};

/// The time between two reports, if a finding must hold for `hold_time`.
pub(crate) fn interval(hold_time: Duration) -> Duration {
    (hold_time / 10).clamp(Duration::from_millis(100), Duration::from_secs(1))
}

/// The bytes that the replicas of a node may take: three quarters of its disk. The rest is for the log and for compactions.
pub(super) fn capacity(held_bytes: u64, free_bytes: u64) -> u64 {
    held_bytes.saturating_add(free_bytes) / 4 * 3
}

impl Traffic {
    /// The requests in a second, if they have taken `elapsed`.
    fn rate(&self, elapsed: Duration) -> u32 {
        u32::try_from(u128::from(self.requests) * 1_000_000 / elapsed.as_micros().max(1)).unwrap_or(u32::MAX)
    }

    /// At most `count` samples, each with the requests a second that it stands for.
    fn weighed(&self, count: usize, elapsed: Duration) -> impl Iterator<Item = Sample> {
        let rate = self.rate(elapsed);
        let kept = self.samples.iter().step_by(self.samples.len().div_ceil(count.max(1)).max(1));
        let sampled: u64 = kept.clone().map(|sample| u64::from(sample.requests)).sum();
        kept.map(move |sample| {
            let share = (u64::from(sample.requests) * u64::from(rate)).div_ceil(sampled.max(1));
            Sample { requests: u32::try_from(share).unwrap_or(rate), ..*sample }
        })
    }
}

/// A shard's part of a report.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShardLoad {
    pub(crate) core: CoreLoad,
    /// The requests of its clients.
    pub(crate) clients: Traffic,
    /// The scripts that have used undeclared keys at its leaders.
    pub(crate) decided: Traffic,
    /// Those of the groups that it leads.
    pub(crate) profiles: BTreeMap<GroupId, Profile>,
    /// The groups whose profile has been taken since the last report.
    pub(crate) surveyed: BTreeSet<GroupId>,
}

/// The load of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// Its [wish](super::Wish) is balance.
    pub(crate) wants_balance: bool,
    /// The requests of its clients in a second.
    pub(crate) rate: u32,
    /// The room on its disk.
    pub(crate) free_bytes: u64,
    /// One for each shard.
    pub(crate) cores: Vec<CoreLoad>,
    pub(crate) samples: Vec<Sample>,
    /// Those of the groups that it leads.
    pub(crate) profiles: BTreeMap<GroupId, Profile>,
}

impl Report {
    /// The report of some shards, whose traffic has taken `elapsed`.
    pub(crate) fn new(wants_balance: bool, shards: Vec<ShardLoad>, elapsed: Duration) -> Report {
        let (mut report, each_max) =
            (Report { wants_balance, ..Report::default() }, SAMPLES_MAX / shards.len().max(1));
        for ShardLoad { core, clients, decided, profiles, .. } in shards {
            report.samples.extend(clients.weighed(each_max, elapsed));
            report.samples.extend(decided.weighed(each_max / 4, elapsed));
            report.profiles.extend(profiles);
            report.rate = report.rate.saturating_add(clients.rate(elapsed));
            report.cores.push(core);
        }
        report
    }

    /// The mean of a node's reports. It has the samples of all, which therefore weigh as many seconds.
    pub(super) fn mean<'r>(reports: impl ExactSizeIterator<Item = &'r Report> + Clone) -> Option<Report> {
        let (newest, count) = (reports.clone().last()?, reports.len() as u64);
        let mean = |of: &dyn Fn(&Report) -> u64| reports.clone().map(of).sum::<u64>() / count;
        let core = |shard: usize| {
            let part = |part: fn(&CoreLoad) -> u16| {
                u16::try_from(mean(&|report| report.cores.get(shard).map_or(0, part).into()))
                    .unwrap_or(u16::MAX)
            };
            CoreLoad {
                busy: part(|core| core.busy),
                used: part(|core| core.used),
                room: part(|core| core.room),
            }
        };
        Some(Report {
            wants_balance: newest.wants_balance,
            free_bytes: newest.free_bytes,
            rate: u32::try_from(mean(&|report| report.rate.into())).unwrap_or(u32::MAX),
            cores: (0..newest.cores.len()).map(core).collect(),
            samples: reports.clone().flat_map(|report| &report.samples).copied().collect(),
            profiles: BTreeMap::new(),
        })
    }

    /// Appends `[wants balance 1][rate 4][free bytes 8][cores 2 ..][samples 2 ..][profiles 2 ..]`. A core is busy 2,
    /// used 2, room 2. A sample is first 2, last 2, requests 4. A profile has its group 4 in front.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let count = |len: usize| u16::try_from(len).expect("shards, samples and groups are bounded");
        out.push(self.wants_balance.into());
        put_u32(out, self.rate);
        put_u64(out, self.free_bytes);
        put_u16(out, count(self.cores.len()));
        self.cores
            .iter()
            .flat_map(|core| [core.busy, core.used, core.room])
            .for_each(|share| put_u16(out, share));
        put_u16(out, count(self.samples.len()));
        for Sample { first, last, requests } in &self.samples {
            [*first, *last].into_iter().for_each(|slot| put_u16(out, slot));
            put_u32(out, *requests);
        }
        put_u16(out, count(self.profiles.len()));
        for (group, profile) in &self.profiles {
            put_u32(out, group.0);
            profile.encode(out);
        }
    }

    /// Reads what [`Report::encode`] wrote. The report of release 0.3.0 ends with the samples, and later releases may append fields.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Report> {
        let read = |fields: &mut Fields<'_>| -> Result<Report, Malformed> {
            let mut report = Report {
                wants_balance: fields.byte()? != 0,
                rate: fields.u32()?,
                free_bytes: fields.u64()?,
                ..Report::default()
            };
            for _ in 0..fields.u16()? {
                report.cores.push(CoreLoad { busy: fields.u16()?, used: fields.u16()?, room: fields.u16()? });
            }
            for _ in 0..fields.u16()? {
                report.samples.push(Sample {
                    first: fields.u16()?,
                    last: fields.u16()?,
                    requests: fields.u32()?,
                });
            }
            if fields.0.is_empty() {
                return Ok(report);
            }
            for _ in 0..fields.u16()? {
                report.profiles.insert(GroupId(fields.u32()?), Profile::decode(fields)?);
            }
            Ok(report)
        };
        read(&mut Fields(bytes)).ok().filter(|report| {
            let is_share = |core: &CoreLoad| core.busy.max(core.used).max(core.room) <= CoreLoad::WHOLE;
            let has_slots = |sample: &Sample| sample.has_keys() && sample.last < SLOT_COUNT;
            !report.cores.is_empty()
                && report.cores.iter().all(is_share)
                && report.samples.iter().all(has_slots)
                && report.profiles.values().all(Profile::is_sound)
        })
    }
}
