//! The splits among the requests of group 0: its leader checks the room for each, and names the extractor.

use runtime::Disk;

use super::Intake;
use crate::members::{Command, Verdict};
use crate::moves::extraction::{extractor_for, moving_bytes};
use crate::request::{Kind, Offer, Outcome, encoded};

fn command_in(&(head, body): &Offer<'_>) -> Option<Command> {
    Command::decode(&encoded(body)).ok().filter(|_| head.kind == Kind::Write)
}

impl<D: Disk> Intake<'_, D> {
    /// Leads requests of group 0 as far as there is room, and returns how many.
    #[cold]
    pub(super) fn lead_members(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let lacks_room = |request| self.moved_by(request).is_some_and(|bytes| !self.has_room_to_move(bytes));
        let Some(refused) = requests.iter().position(lacks_room) else {
            return self.lead_with_extractors(number, requests);
        };
        let led = if refused > 0 { self.lead_with_extractors(number, &requests[..refused]) } else { 0 };
        if led < refused {
            return led;
        }
        let verdict = [Verdict::NoRoom as u8];
        self.turn.answers.push_bytes(requests[refused].0.reply_to, Outcome::Done, verdict[..].into());
        match &requests[refused + 1..] {
            [] => requests.len(),
            rest => refused + 1 + self.lead_members(number, rest),
        }
    }

    /// About how many bytes a split moves. `None`: the request is no split.
    fn moved_by(&self, request: &Offer<'_>) -> Option<u64> {
        let directory = &self.turn.directory;
        Some(moving_bytes(directory, command_in(request)?.splits_at(&directory.table())?))
    }

    /// Whether this node's disk can take the moving keys and the log of a shard that was idle. A new group
    /// that cannot write could neither finish the split nor cancel it.
    fn has_room_to_move(&self, bytes: u64) -> bool {
        let (directory, log) = (&self.turn.directory, self.log.options());
        let log_bytes = (log.segments_ready as u64 + 1) * log.segment_bytes;
        // An order that is asked for again has used its room already.
        directory.table().order.is_some() || self.turn.free_bytes >= bytes + log_bytes
    }

    /// Names the extractor in each split that is to travel as files.
    fn lead_with_extractors(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let by_files = |request| {
            let split = command_in(request)?;
            let extractor = extractor_for(
                &self.turn.directory,
                split.splits_at(&self.turn.directory.table())?,
                self.turn.settings.extract_bytes_min,
            )?;
            Some(Command::SplitByFiles { extractor, split: Box::new(split) }.encode())
        };
        let (bodies, mut led) = (Vec::from_iter(requests.iter().map(by_files)), requests.to_vec());
        for ((_, body), own) in led.iter_mut().zip(&bodies) {
            own.iter().for_each(|own| *body = own);
        }
        self.lead_admitted(number, &led)
    }
}
