//! The result of a recovery: each group as of the end of the log, and what was lost.

use std::path::Path;

use raft::{EntryId, GroupId, HardState, Index, Standing, TermRun};

use crate::{
    BatchSeq, Loss, Lost, OpenError, Report,
    recovery::{log_end::ValidLog, replay::Replayed, survey::Survey},
};

/// What a log held when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Every group with a record, by number.
    pub groups: Vec<RecoveredGroup>,
    /// The parts of the log that were durable and cannot be read, whether they are still needed or not.
    pub losses: Vec<Loss>,
    /// The needed entries that were lost. Each group with [`RecoveredGroup::is_lost`] has at least one range.
    pub lost: Vec<Lost>,
    /// What recovery saw.
    pub report: Report,
}

/// One group as of the end of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredGroup {
    /// The group.
    pub group: GroupId,
    /// Its incarnation; 0 if it never had entries.
    pub incarnation: u32,
    /// Its newest hard state; `commit` is at most `last`.
    pub hard_state: HardState,
    /// Everything up to here is compacted away.
    pub compacted: EntryId,
    /// The entry id of the newest snapshot record; zero if there is none.
    pub snapshot_id: EntryId,
    /// The body of the newest snapshot record.
    pub snapshot: Option<Vec<u8>>,
    /// The terms of `compacted.index + 1 ..= last`.
    pub runs: Vec<TermRun>,
    /// The last entry; `compacted.index` if there is none.
    pub last: Index,
    /// The configurations among the entries `compacted.index + 1 ..= last`, ascending, as index and command.
    /// The snapshot has the one before them.
    pub memberships: Vec<(Index, Vec<u8>)>,
    /// The group had entries or a snapshot that cannot be read any more. Its log now ends before them, and it
    /// is [`raft::Standing::Recovering`]. Term and vote are intact. Without another replica, the data is
    /// lost.
    pub is_lost: bool,
}

impl RecoveredGroup {
    /// Drops all but term and vote, because the group's snapshot is lost and its entries are useless without
    /// it. Call [`Log::lose`](crate::Log::lose) next.
    pub fn lose_all(&mut self) {
        let mut hard_state = HardState { commit: Index::ZERO, ..self.hard_state };
        if hard_state.standing != Standing::Faulted {
            hard_state.standing = Standing::Recovering;
        }
        let (group, incarnation) = (self.group, self.incarnation);
        *self = RecoveredGroup { group, incarnation, hard_state, is_lost: true, ..RecoveredGroup::default() };
    }
}

/// Describes the replayed groups for the caller of `Log::open`. Fails if a group lacks entries.
pub(crate) fn describe<F: runtime::File>(
    dir: &Path,
    replayed: &mut Replayed,
    survey: &Survey<F>,
    valid_log: &ValidLog,
) -> Result<Recovered, OpenError> {
    let last_batch = valid_log.segments.last().map_or(0, |valid| {
        survey.walk(valid.segment).end_at(&survey.segments[&valid.segment].header, valid.limit).last_seq
    });
    let report = Report {
        bytes_read: survey.read_bytes,
        torn_tail_bytes: valid_log.torn_bytes,
        segments: valid_log.segments.len(),
        last_batch: BatchSeq(last_batch),
        losses: valid_log.losses.len(),
        ..Report::default()
    };
    let groups = Vec::with_capacity(replayed.groups.len());
    let lost = replayed.lost.values().flatten().copied().collect();
    let mut recovered = Recovered { groups, losses: valid_log.losses.clone(), lost, report };
    for (group, log) in &mut replayed.groups {
        if let Some((first, last)) = log.missing_range() {
            return Err(OpenError::Missing { dir: dir.to_owned(), group: *group, first, last });
        }
        recovered.groups.push(RecoveredGroup {
            group: *group,
            incarnation: log.incarnation,
            hard_state: log.hard_state,
            compacted: log.compacted,
            snapshot_id: log.snapshot.as_ref().map_or(EntryId::ZERO, |(id, _)| *id),
            snapshot: log.snapshot.as_ref().map(|(_, body)| body.to_vec()),
            runs: log.runs(),
            last: log.last.index,
            memberships: std::mem::take(&mut log.memberships)
                .into_iter()
                .map(|(index, command)| (index, command.to_vec()))
                .collect(),
            is_lost: replayed.lost.contains_key(group),
        });
    }
    recovered.report.groups_lost = recovered.groups.iter().filter(|group| group.is_lost).count();
    Ok(recovered)
}
