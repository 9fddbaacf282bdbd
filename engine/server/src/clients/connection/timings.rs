//! The commands of one connection whose replies have not left, for INFO commandstats, SLOWLOG and LATENCY.

use raft::Time;
use redis::activity::{Ending, put_shortened};
use redis::table::Row;

/// An idle connection keeps at most this much memory for words.
const SPARE_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Timing {
    /// The number of its reply.
    reply: u64,
    pub(crate) row: &'static Row,
    /// When the command was read. `NEVER` for a command that is meant to wait, whose time counts as zero.
    pub(crate) since: Time,
    pub(crate) ending: Ending,
    pub(crate) words_bytes: usize,
}

#[derive(Default)]
pub(crate) struct Timings {
    commands: Vec<Timing>,
    /// Their shortened words.
    words: Vec<u8>,
    /// How many of `commands` and how many bytes of `words` are already taken.
    taken: (usize, usize),
}

impl Timings {
    #[inline]
    pub(crate) fn begin(
        &mut self,
        reply: u64,
        row: &'static Row,
        since: Time,
        ending: Ending,
        words: &[&[u8]],
    ) {
        let before = self.words.len();
        put_shortened(words, &mut self.words);
        self.commands.push(Timing { reply, row, since, ending, words_bytes: self.words.len() - before });
    }

    /// The shortened words of the admitted command that has this reply.
    pub(crate) fn words_of(&self, reply: u64) -> Option<&[u8]> {
        let mut words = &self.words[..];
        let mut all = self
            .commands
            .iter()
            .rev()
            .map(|command| (command, words.split_off(words.len() - command.words_bytes..)));
        all.find(|(command, _)| command.reply == reply)
            .filter(|(command, _)| command.ending != Ending::Rejected)?
            .1
    }

    /// Marks the command of this reply as failed.
    pub(crate) fn fail(&mut self, reply: u64) {
        let behind = self.commands.partition_point(|command| command.reply <= reply);
        if let Some(command) = self.commands[..behind].last_mut().filter(|command| command.reply == reply) {
            command.ending = Ending::Failed;
        }
    }

    /// Takes out the commands whose replies come before `reply`, and passes them to `visit` with their words.
    pub(crate) fn take_before(&mut self, reply: u64, visit: impl FnOnce(&[Timing], &[u8])) {
        let open = &self.commands[self.taken.0..];
        let done = &open[..open.partition_point(|command| command.reply < reply)];
        visit(done, &self.words[self.taken.1..]);
        self.taken.0 += done.len();
        self.taken.1 += done.iter().map(|command| command.words_bytes).sum::<usize>();
        if 2 * self.taken.0 >= self.commands.len() {
            self.commands.drain(..std::mem::take(&mut self.taken.0));
            self.words.drain(..std::mem::take(&mut self.taken.1));
        }
    }

    /// Frees the memory that a long pipeline left.
    pub(crate) fn trim(&mut self) {
        if self.commands.is_empty() && self.words.capacity() > SPARE_BYTES_MAX {
            *self = Timings::default();
        }
    }
}
