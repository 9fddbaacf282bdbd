//! The shards that run the shares of this shard's [rounds](crate::app::rounds). Each node chooses its own.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use runtime::CoreLoad;
use snapshot::PARTITIONS;

use super::settings::ShardSettings;
use crate::app::bundle::bits_of;
use crate::base::serial::Serial;
use crate::directory::Directory;
use crate::directory::metering::{CONNECTIONS_MIN, HELPERS_FOR_HOST, room_needed};
use crate::options::Rounds;

/// A round with fewer commands is applied sooner than its workers would wake.
const ROUND_COMMANDS_MIN: usize = 256;
/// A worker gets at least this many commands, on average.
const SHARE_COMMANDS_MIN: usize = 32;
/// The cores' loads are measured for this many reviews after a long round.
const MEASURED_REVIEWS: u8 = 100;

/// The choice of workers.
pub(crate) struct Workers {
    rounds: Rounds,
    /// The shards of the node.
    all: u16,
    chosen: Vec<u16>,
    measured_reviews: u8,
    random: fastrand::Rng,
}

impl Workers {
    pub(super) fn new(settings: &ShardSettings) -> Workers {
        Workers {
            rounds: settings.options.rounds,
            all: settings.directory.placement.shards,
            chosen: Vec::new(),
            measured_reviews: 0,
            random: fastrand::Rng::with_seed(settings.seed),
        }
    }

    /// Chooses the workers of the shard `own` anew, while it has long rounds.
    pub(super) fn review(&mut self, own: u16, directory: &Directory) {
        self.measured_reviews = self.measured_reviews.saturating_sub(1);
        directory.shard(own).needs_workers.store(self.measured_reviews > 0, Relaxed);
        if self.measured_reviews > 0 || directory.shard(own).recent_load().is_some() {
            let loads = directory
                .shards
                .iter()
                .map(|shard| (shard.recent_load().unwrap_or_default(), shard.busy_connections.load(Relaxed)));
            self.chosen = choose(own, &Vec::from_iter(loads));
        }
    }

    /// The workers of a round with their partitions. `partitions` has a bit for each one with commands.
    ///
    /// # Errors
    /// The round is to run in series.
    pub(super) fn divide(
        &mut self,
        commands: usize,
        partitions: u64,
    ) -> Result<Vec<(u16, Range<usize>)>, Serial> {
        let shares = |workers: &[u16]| {
            let start = |place: usize| place * PARTITIONS / workers.len();
            let all =
                workers.iter().enumerate().map(|(place, worker)| (*worker, start(place)..start(place + 1)));
            Vec::from_iter(all.filter(|(_, range)| bits_of(range) & partitions != 0))
        };
        match self.rounds {
            Rounds::Never => Err(Serial::Setting),
            Rounds::Always if partitions != 0 => {
                Ok(shares(&Vec::from_iter((0..self.random.u8(2..9)).map(|_| self.random.u16(..self.all)))))
            }
            _ if self.all == 1 => Err(Serial::OneShard),
            _ if commands < ROUND_COMMANDS_MIN => Err(Serial::ShortRounds),
            _ => {
                self.measured_reviews = MEASURED_REVIEWS;
                let workers =
                    &self.chosen[..self.chosen.len().min(commands / SHARE_COMMANDS_MIN).min(PARTITIONS)];
                Some(shares(workers)).filter(|shares| shares.len() > 1).ok_or(if workers.len() > 1 {
                    Serial::HotKeys
                } else {
                    Serial::NoCores
                })
            }
        }
    }
}

/// The shards that serve connections or have a free core. The owner joins them only if they are few.
fn choose(own: u16, loads: &[(CoreLoad, usize)]) -> Vec<u16> {
    let room = room_needed(loads[usize::from(own)].0.used);
    let helps = |(core, connections): &(CoreLoad, usize)| {
        *connections >= CONNECTIONS_MIN || usize::from(core.room) + usize::from(core.used) >= room.max(1)
    };
    let mut chosen = Vec::from_iter(
        (0..).zip(loads).filter(|(shard, load)| *shard != own && helps(load)).map(|(shard, _)| shard),
    );
    chosen.extend((chosen.len() < HELPERS_FOR_HOST).then_some(own));
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_that_another_program_uses_gets_no_share() {
        let [full, free, taken] =
            [(990, 0), (300, 690), (0, 300)].map(|(used, room)| (CoreLoad { busy: used, used, room }, 0));
        assert_eq!(choose(0, &[full, taken]), [0]);
        assert_eq!(choose(0, &[full, taken, free]), [2, 0]);
        assert_eq!(choose(0, &[full, (taken.0, 9), free, free, taken]), [1, 2, 3]);
    }

    #[test]
    fn only_a_long_round_over_several_partitions_is_divided() {
        let mut workers = Workers {
            rounds: Rounds::Auto,
            all: 4,
            chosen: vec![1, 2, 3],
            measured_reviews: 0,
            random: fastrand::Rng::with_seed(0),
        };
        assert_eq!(workers.divide(255, u64::MAX), Err(Serial::ShortRounds));
        assert_eq!(workers.divide(999, 1 << 40), Err(Serial::HotKeys));
        assert_eq!(workers.divide(999, u64::MAX), Ok(vec![(1, 0..21), (2, 21..42), (3, 42..64)]));
    }
}
