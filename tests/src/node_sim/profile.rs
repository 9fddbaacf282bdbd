//! What a life of a cluster is like: drawn from its seed, so that some are calm and some are not, and so that each
//! kind of fault is away often enough for the others to show what they can do alone.

use ringraft::Redirect;
use testkit::disk::Timing;

use crate::types::Type;

/// How the links between machines are.
#[derive(Clone, Copy, Debug)]
pub struct Links {
    /// Microseconds that a packet takes at least.
    pub delay_us: u64,
    /// How much longer it may take, on average.
    pub jitter_us: u64,
    /// Of a thousand packets, how many are lost and sent again later.
    pub lost_per_mille: u16,
    /// Of a thousand packets, how many arrive in two or more pieces.
    pub split_per_mille: u16,
    /// Of a thousand packets between machines, how many are changed on their way as TCP's checksum does not see it: doubled, in
    /// the place of the next, damaged.
    pub mangled_per_mille: u16,
}

/// Which faults a life has. Numbers are chances in a hundred per step of chaos, relative to each other.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// `kill -9`, and a start later.
    pub kill: u8,
    /// SIGTERM, and a start later: the logs are closed, or it is cut short.
    pub stop: u8,
    /// Of a hundred segments that are begun, at how many the node is killed or loses power in the next moment.
    pub roll: u8,
    /// Power cuts: what was not synced is lost or torn.
    pub power: u8,
    /// Power cuts of all machines at once.
    pub blackout: u8,
    /// SIGSTOP and SIGCONT.
    pub pause: u8,
    /// Partitions: in two parts, one way, between two.
    pub partition: u8,
    /// Connections that are reset.
    pub reset: u8,
    /// Disks that are slow, stall, are full or fail.
    pub disk: u8,
    /// Disks whose bytes rot.
    pub rot: u8,
    /// Blocks of snapshot files that cannot be read any more.
    pub unreadable: u8,
    /// Disks that are lost, and replaced by the operator.
    pub lose: u8,
    /// Clocks that jump forward; where leases are on, machines that sleep.
    pub clock: u8,
    /// Nodes that come and go.
    pub members: u8,
    /// Leaderships that are handed over by hand.
    pub transfer: u8,
    /// Saves by hand.
    pub save: u8,
    /// Backups.
    pub backup: u8,
    /// Writes to a log that take long while saves overtake them, and then the power goes.
    pub overtake: u8,
    /// In a hundred elections against a leader that lives, in how many it does not hear of them: it is cut off when somebody asks
    /// for votes.
    pub unheard: u8,
    /// Starts with another number of shards, which must be refused.
    pub reshape: u8,
    /// Leaders that are not heard any more, and hear late.
    pub deaf: u8,
    /// Nodes that go on with another release, and operators who want the cluster's feature level raised.
    pub release: u8,
    /// Nodes that go on with a state machine that does not take what others wrote.
    pub version: u8,
    /// Nodes that come back at another address, which their names follow later.
    pub moves: u8,
}

/// The settings of a cluster whose groups are on some of its nodes.
#[derive(Clone, Copy, Debug)]
pub struct Placement {
    /// The voters of each group.
    pub replicas: u32,
    /// The number of zones, to which the machines belong in turn. 0: none is named.
    pub zones: usize,
    /// The time after which a node that is away is replaced.
    pub replace_after_us: u64,
    /// The operator moves replicas all the time, and the machines have unequal shards.
    pub is_restless: bool,
}

/// A kind of life.
#[derive(Clone, Debug)]
pub struct Profile {
    /// Nodes that found the cluster.
    pub founders: u16,
    /// Machines beyond those, for nodes that are added.
    pub spares: u16,
    /// Nodes, from the first on, that run the first release in the beginning.
    pub older: u16,
    /// Shards of each node.
    pub shards: u16,
    /// Groups of the cluster.
    pub groups: u32,
    /// Clients.
    pub clients: usize,
    /// Clients beyond those that only read, one key on each connection.
    pub readers: usize,
    /// After so many microseconds without an answer a client goes elsewhere.
    pub patience_us: u64,
    /// Keys that clients share, of each family.
    pub keys: usize,
    /// A client asks about so often, in microseconds between.
    pub pace_us: u64,
    /// The size of a log's segments.
    pub segment_bytes: u64,
    /// What a log may take.
    pub log_bytes_max: u64,
    /// A state is saved after so many bytes of log.
    pub snapshot_after_bytes: u64,
    /// No more than this is applied without a save.
    pub unsaved_bytes_max: u64,
    /// Memory of a group for what is saved.
    pub state_bytes_max: u64,
    /// What of the snapshot files a node keeps in memory.
    pub mapped_bytes_max: u64,
    /// Files up to this are read whole at a start.
    pub checked_at_start_bytes: u64,
    /// The time between two scrubs.
    pub scrub_seconds: u64,
    /// Whether leases are on.
    pub lease_reads: bool,
    /// How long a request may wait without progress.
    pub deadline_us: u64,
    /// How clients are led to leaders.
    pub redirect: Redirect,
    /// By how much clocks run wrong, at most, in parts per million.
    pub drift_ppm: u64,
    /// All wall clocks show the true time, so keys must expire exactly on time.
    pub has_true_clocks: bool,
    /// How long a unit of long work takes, in microseconds. With 0 the time of a turn does not depend on its work.
    pub work_unit_us: u64,
    /// A longer request of a client travels in pieces.
    pub entry_bytes_max: usize,
    /// Transactions guess to find their keys ahead. Otherwise they wait at each miss.
    pub fetches_ahead: bool,
    /// Splits travel as files, however few their keys are.
    pub extracts_all: bool,
    /// The bytes a second at which slots and replicas move beside clients, if that pace is fixed.
    pub transfer_pace: Option<u64>,
    /// All machines but the third bundle every request, and apply bundles in rounds. The third applies them in series.
    pub has_bundles: bool,
    /// The network.
    pub links: Links,
    /// How fast disks are.
    pub timing: Timing,
    /// The faults.
    pub faults: Faults,
    /// Steps of chaos happen about so often, in microseconds between.
    pub chaos_us: u64,
    /// How long the life lasts before faults end, in microseconds.
    pub life_us: u64,
    /// The largest value that a client writes.
    pub value_bytes_max: usize,
    /// Requests that a client sends in one write, at most.
    pub pipeline_max: usize,
    /// More is damaged than the fault atlas allows: on any number of machines. Nothing must come right then, but nobody may lie.
    pub is_beyond: bool,
    /// The groups are machines of two functions, which a program calls through the library. There are no Redis clients.
    pub is_embedded: bool,
    /// The program that all machines of a script begin with, in place of the server.
    pub program: Option<super::library::Program>,
    /// The types that the clients of a typed life use; none in other lives.
    pub types: Vec<Type>,
    /// The clients of a spanning life. Other lives do not order pipelines, so that each write has an entry for its witness.
    pub spanning_clients: usize,
    /// The operator splits and merges groups all the time.
    pub regroups: bool,
    /// Its balancer is on, and hears of loads that are drawn.
    pub balances: bool,
    /// How replicas are placed. `None`: every node holds every group.
    pub placement: Option<Placement>,
}

/// A good solid-state disk.
const FAST: Timing = Timing { read_us: 60, write_us: 60, sync_us: 100 };
/// A disk behind a network.
const PLAIN: Timing = Timing { read_us: 400, write_us: 500, sync_us: 1_000 };
/// A spinning disk.
const SLOW: Timing = Timing { read_us: 4_000, write_us: 5_000, sync_us: 10_000 };

/// How long a client waits for an answer that it really wants: well over the server's own deadline.
pub const PATIENCE_US: u64 = 6_000_000;
/// The default of `--deadline`.
pub(super) const DEADLINE_US: u64 = 2_000_000;

/// Sets apart the chance of what came later.
const LATER: u64 = 0x6c61_7465_7221_0001;

/// Sets apart the chance of a slow processor.
const SLOW_PROCESSOR: u64 = 0x736c_6f77_2100_0001;

fn pick<T: Copy>(random: &mut fastrand::Rng, of: &[T]) -> T {
    of[random.usize(..of.len())]
}

/// One life in three has a kind of fault.
fn fault(random: &mut fastrand::Rng, weight: u8) -> u8 {
    if random.u8(..3) == 0 { weight } else { 0 }
}

impl Profile {
    /// Draws a kind of life.
    #[must_use]
    pub fn draw(random: &mut fastrand::Rng) -> Profile {
        let founders = pick(random, &[3, 3, 3, 3, 3, 5, 5, 4]);
        let members = random.u8(..3) == 0;
        // Some lives are about bytes: much is written in a short time, and logs roll often.
        let heavy = random.u8(..12) == 0;
        let segment_bytes = pick(random, &[512 << 10, 1 << 20, 2 << 20]);
        // What came later is drawn elsewhere, so that seeds without it stay what they were.
        let more = &mut fastrand::Rng::with_seed(random.clone().u64(..) ^ LATER);
        let mut profile = Profile {
            founders,
            spares: if members { pick(random, &[1, 2]) } else { 0 },
            older: 0,
            shards: pick(random, &[1, 1, 1, 2, 2, 4]),
            groups: pick(random, &[1, 2, 4, 4, 8, 16]),
            clients: pick(random, &[1, 2, 4, 8]),
            readers: 0,
            patience_us: PATIENCE_US,
            keys: pick(random, &[1, 3, 8, 30]),
            pace_us: if heavy { 2_000 } else { pick(random, &[2_000, 10_000, 50_000]) },
            segment_bytes,
            log_bytes_max: segment_bytes * pick(random, &[12, 64, 200]),
            snapshot_after_bytes: pick(random, &[16 << 10, 64 << 10, 256 << 10, 1 << 30]),
            unsaved_bytes_max: u64::MAX,
            state_bytes_max: u64::MAX,
            mapped_bytes_max: u64::MAX,
            checked_at_start_bytes: u64::MAX,
            scrub_seconds: 4,
            lease_reads: random.u8(..3) == 0,
            deadline_us: DEADLINE_US,
            redirect: if random.u8(..4) == 0 { Redirect::Moved } else { Redirect::Proxy },
            work_unit_us: 0,
            drift_ppm: pick(random, &[0, 500, 50_000]),
            links: Links {
                delay_us: pick(random, &[50, 300, 5_000]),
                jitter_us: pick(random, &[0, 100, 2_000, 20_000]),
                lost_per_mille: pick(random, &[0, 0, 5, 50]),
                split_per_mille: pick(random, &[0, 20, 300]),
                mangled_per_mille: pick(more, &[0, 0, 0, 0, 1, 20]),
            },
            timing: pick(random, &[FAST, FAST, PLAIN, SLOW]),
            faults: Faults {
                kill: fault(random, 10),
                power: fault(random, 10),
                blackout: fault(random, 3),
                pause: fault(random, 10),
                partition: fault(random, 20),
                reset: fault(random, 10),
                disk: fault(random, 10),
                rot: fault(random, 2),
                lose: if members { fault(random, 3) } else { 0 },
                clock: fault(random, 5),
                members: if members { 10 } else { 0 },
                transfer: fault(random, 10),
                save: fault(random, 10),
                unheard: fault(more, 50),
                reshape: fault(more, 3),
                ..Faults::default()
            },
            chaos_us: pick(random, &[100_000, 400_000, 1_500_000]),
            life_us: if heavy { 3_000_000 } else { pick(random, &[5_000_000, 10_000_000, 20_000_000]) },
            value_bytes_max: if heavy { 40_000 } else { pick(random, &[16, 200, 4_000]) },
            pipeline_max: 6,
            ..Profile::plain(1)
        };
        if more.u8(..25) == 0 {
            profile.is_beyond = true;
            profile.faults.rot = 30;
            // Nobody mends what is damaged in such a life.
            (profile.spares, profile.faults.members, profile.faults.lose) = (0, 0, 0);
        }
        profile.has_true_clocks = profile.drift_ppm == 0;
        profile.draw_later(more);
        profile.draw_processor(random.clone().u64(..), heavy);
        profile
    }

    /// Draws a slow processor for some lives. Ordinary commands are long work there: they pause, and other turns come between.
    fn draw_processor(&mut self, seed: u64, is_heavy: bool) {
        let random = &mut fastrand::Rng::with_seed(seed ^ SLOW_PROCESSOR);
        if random.u8(..6) == 0 && !is_heavy {
            self.work_unit_us = pick(random, &[50, 200]);
            self.value_bytes_max = self.value_bytes_max.min(200);
            self.snapshot_after_bytes = 16 << 10;
        }
    }

    /// Draws what came later still, each behind what came before it.
    fn draw_later(&mut self, more: &mut fastrand::Rng) {
        self.faults.deaf = fault(more, 15);
        self.readers = pick(more, &[0, 1, 2, 4]);
        self.patience_us = pick(more, &[PATIENCE_US, 300_000]);
        self.faults.stop = fault(more, 10);
        self.faults.roll = fault(more, 40);
        // The numbers of keys by slot are a row, too.
        let some_rows = u64::from((64 << 10) / self.groups) + 4_000;
        self.state_bytes_max = pick(more, &[0, 300, some_rows, u64::MAX]);
        self.mapped_bytes_max = pick(more, &[0, 1_000, 20_000, u64::MAX]);
        self.checked_at_start_bytes = pick(more, &[0, 0, u64::MAX]);
        self.faults.unreadable = fault(more, 10);
        self.faults.backup = fault(more, 15);
        self.faults.overtake = fault(more, 10);
        self.older = pick(more, &[0, 0, 0, 1, 2, self.founders, self.founders + self.spares]);
        self.faults.release = if self.older > 0 { 15 } else { fault(more, 5) };
        self.pipeline_max = pick(more, &[6, 6, 6, 60]);
        self.faults.moves = fault(more, 10);
        self.faults.version = fault(more, 10);
        self.unsaved_bytes_max =
            pick(more, &[u64::MAX, u64::MAX, self.snapshot_after_bytes.saturating_mul(2)]);
        if more.u8(..8) == 0 {
            (self.is_embedded, self.clients, self.readers, self.groups) = (true, 0, 0, self.groups.min(2));
            // The first release has no such machines, and backups are of Redis's keys.
            (self.older, self.faults.release, self.faults.backup) = (0, 0, 0);
            self.snapshot_after_bytes = self.snapshot_after_bytes.min(64 << 10);
            self.mapped_bytes_max = pick(more, &[0, 100_000, 400_000, u64::MAX]);
        }
    }

    /// Draws a typed life: the same machines and faults, with clients of collections instead of strings.
    #[must_use]
    pub fn draw_typed(random: &mut fastrand::Rng) -> Profile {
        let mut profile = Profile { clients: 0, readers: 0, is_embedded: false, ..Profile::draw(random) };
        profile.types = match random.u8(..4) {
            0 => vec![Type::List],
            1 => vec![pick(random, &Type::ALL)],
            _ => Type::ALL.to_vec(),
        };
        // The first release has no collections, and the judge of backups knows strings only.
        (profile.older, profile.faults.release, profile.faults.backup) = (0, 0, 0);
        profile.groups = profile.groups.min(4);
        profile.pace_us = profile.pace_us.max(10_000);
        profile.snapshot_after_bytes = profile.snapshot_after_bytes.min(64 << 10);
        profile.entry_bytes_max = pick(&mut random.clone(), &[24, usize::MAX, usize::MAX, usize::MAX]);
        profile
    }

    /// Draws a spanning life. It is short, and has more of the faults that part the steps of a transaction.
    #[must_use]
    pub fn draw_spanning(random: &mut fastrand::Rng) -> Profile {
        let mut profile =
            Profile { types: Vec::new(), redirect: Redirect::Proxy, ..Profile::draw_typed(random) };
        profile.spanning_clients = pick(random, &[3, 6]);
        profile.groups = pick(random, &[2, 2, 3, 4, 8]);
        profile.entry_bytes_max = pick(random, &[400, usize::MAX, usize::MAX]);
        profile.fetches_ahead = random.clone().u8(..3) > 0;
        profile.life_us = pick(random, &[5_000_000, 8_000_000]);
        profile.pace_us = pick(random, &[20_000, 60_000]);
        profile.work_unit_us = profile.work_unit_us.min(20);
        let Faults { kill, reset, transfer, .. } = &mut profile.faults;
        [kill, reset, transfer].into_iter().for_each(|weight| *weight += 2 * fault(random, 10));
        profile
    }

    /// Draws a moving life: one of the other kinds, whose groups split and merge.
    #[must_use]
    pub fn draw_moving(random: &mut fastrand::Rng) -> Profile {
        let mut profile = match random.u8(..4) {
            0 => Profile { clients: 4, is_embedded: false, ..Profile::draw(random) },
            1 => Profile::draw_typed(random),
            _ => Profile::draw_spanning(random),
        };
        (profile.older, profile.faults.release, profile.faults.backup) = (0, 0, 0);
        (profile.regroups, profile.groups) = (true, pick(random, &[1, 1, 2, 4]));
        (profile.life_us, profile.pace_us) = (profile.life_us.min(8_000_000), profile.pace_us.max(10_000));
        (profile.balances, profile.faults.reshape) = (random.u8(..3) == 0, pick(random, &[0, 3, 10]));
        // A move sends a piece at a time, and must end within the life.
        profile.entry_bytes_max = profile.entry_bytes_max.max(2_000);
        profile.transfer_pace = pick(&mut random.clone(), &[None, Some(256 << 10)]);
        profile.extracts_all = random.clone().u8(..5) % 2 == 0;
        profile
    }

    /// Draws a placed life: one of the other kinds, on up to 12 nodes that each hold some of the groups.
    #[must_use]
    pub fn draw_placed(random: &mut fastrand::Rng) -> Profile {
        let mut profile =
            if random.u8(..4) == 0 { Profile::draw(random) } else { Profile::draw_moving(random) };
        (profile.older, profile.faults.release, profile.groups) = (0, 0, profile.groups.min(4));
        (profile.life_us, profile.shards) = (profile.life_us.min(8_000_000), profile.shards.min(2));
        profile.founders = pick(random, &[3, 4, 4, 5, 5, 6, 7]);
        if !profile.is_beyond {
            profile.spares = pick(random, &[0, 1, 1, 2, 5]).max(u16::from(profile.founders == 3));
            profile.faults.members = 10 * u8::try_from(profile.spares).expect("few machines");
        }
        profile.placement = Some(Placement {
            replicas: if profile.founders > 5 { pick(random, &[3, 5]) } else { 3 },
            zones: pick(random, &[0, 0, 2, 3]),
            replace_after_us: pick(random, &[1_000_000, 3_000_000, 1_800_000_000]),
            is_restless: true,
        });
        profile
    }

    /// Draws a bundled life: one of the other kinds that begins with one group.
    #[must_use]
    pub fn draw_bundled(random: &mut fastrand::Rng) -> Profile {
        let mut profile = match random.u8(..12) {
            0..4 => Profile { clients: 8, is_embedded: false, ..Profile::draw(random) },
            4..7 => Profile::draw_typed(random),
            7..10 => Profile::draw_spanning(random),
            10 => Profile::draw_moving(random),
            _ => Profile::draw_placed(random),
        };
        (profile.has_bundles, profile.groups, profile.shards) = (true, 1, pick(random, &[1, 2, 2, 3]));
        (profile.life_us, profile.faults.backup, profile.entry_bytes_max) =
            (profile.life_us.min(6_000_000), 0, usize::MAX);
        profile
    }

    /// A calm cluster of so many nodes.
    #[must_use]
    pub fn plain(founders: u16) -> Profile {
        Profile {
            founders,
            spares: 0,
            older: 0,
            shards: 1,
            groups: 4,
            clients: 2,
            readers: 0,
            patience_us: PATIENCE_US,
            keys: 8,
            pace_us: 10_000,
            segment_bytes: 256 << 10,
            log_bytes_max: 64 << 20,
            snapshot_after_bytes: 1 << 30,
            unsaved_bytes_max: u64::MAX,
            state_bytes_max: u64::MAX,
            mapped_bytes_max: u64::MAX,
            checked_at_start_bytes: u64::MAX,
            scrub_seconds: 4,
            lease_reads: false,
            deadline_us: DEADLINE_US,
            redirect: Redirect::Proxy,
            drift_ppm: 0,
            has_true_clocks: false,
            work_unit_us: 0,
            links: Links {
                delay_us: 100,
                jitter_us: 20,
                lost_per_mille: 0,
                split_per_mille: 0,
                mangled_per_mille: 0,
            },
            timing: FAST,
            faults: Faults::default(),
            chaos_us: 1_000_000,
            life_us: 5_000_000,
            value_bytes_max: 100,
            pipeline_max: 6,
            is_beyond: false,
            is_embedded: false,
            program: None,
            entry_bytes_max: usize::MAX,
            fetches_ahead: true,
            extracts_all: false,
            transfer_pace: None,
            has_bundles: false,
            types: Vec::new(),
            spanning_clients: 0,
            regroups: false,
            balances: false,
            placement: None,
        }
    }
}
