//! Which connection takes each call of a session. The main one takes all, until nodes name the leaders of a growing map's ranges.
//!
//! Each leader then gets a connection of its own, which takes calls only once it is greeted. So a leader out of reach delays no call.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::task::Waker;
use std::time::Duration;

use raft::GroupId;

use crate::link::{Sending, Way};

/// An address whose connection has failed is not tried again for this long.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Orders the calls that wait: whether a call is not urgent, and its number.
pub(in crate::remote) type Rank = (bool, u64);

/// The number of a connection. That of a leader is never used again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::remote) struct Connection(u64);

impl Connection {
    /// The one that has the watches, and turns to the next node when its own fails.
    pub(in crate::remote) const MAIN: Connection = Connection(0);
}

/// The calls of one connection.
pub(in crate::remote) struct Outbox {
    pub(in crate::remote) unsent: BTreeSet<Rank>,
    /// Calls that are sent again at the next tick.
    pub(in crate::remote) refused: Vec<Rank>,
    pub(in crate::remote) under_way: usize,
    /// Its node takes numbered commands.
    pub(in crate::remote) takes_numbered: bool,
    thread: Waker,
}

impl Outbox {
    fn new(thread: Waker) -> Outbox {
        Outbox { unsent: BTreeSet::new(), refused: Vec::new(), under_way: 0, takes_numbered: false, thread }
    }

    pub(in crate::remote) fn add(&mut self, call: Rank) {
        self.unsent.insert(call);
        self.thread.wake_by_ref();
    }
}

/// The way to one range. Its writes change their connection only when none is open, so that none arrives
/// early.
#[derive(Default)]
struct Course {
    /// The connection of its leader, and that of its open writes.
    wanted: Connection,
    present: Connection,
    open_writes: usize,
    /// The calls that wait for the end of those.
    held: Vec<u64>,
}

enum Leader {
    Connected(Connection),
    FailedAt(Duration),
}

pub(in crate::remote) struct Connections {
    main: Outbox,
    /// Those of the leaders that have greeted.
    greeted: BTreeMap<Connection, Outbox>,
    /// By their addresses.
    leaders: BTreeMap<String, Leader>,
    count: u64,
    courses: HashMap<GroupId, Course>,
    /// The connections that need a thread, with their addresses.
    pub(in crate::remote) unstarted: Vec<(Connection, String)>,
}

/// Whether a call must not pass the earlier writes to its range.
fn keeps_order(request: &Sending) -> bool {
    request.is_write && !request.is_urgent && matches!(request.way, Way::Range(_))
}

impl Connections {
    pub(in crate::remote) fn new(main_thread: Waker) -> Connections {
        Connections {
            main: Outbox::new(main_thread),
            greeted: BTreeMap::new(),
            leaders: BTreeMap::new(),
            count: 0,
            courses: HashMap::new(),
            unstarted: Vec::new(),
        }
    }

    pub(in crate::remote) fn outbox(&mut self, connection: Connection) -> Option<&mut Outbox> {
        if connection == Connection::MAIN { Some(&mut self.main) } else { self.greeted.get_mut(&connection) }
    }

    /// The connection for the call `id`. `None`: the call waits until [`Connections::note_end`] returns it.
    pub(in crate::remote) fn choose(&mut self, id: u64, request: &Sending) -> Option<Connection> {
        if request.way == Way::Group {
            return Some(Connection::MAIN);
        }
        let course = self.courses.entry(request.group).or_default();
        let best = if self.greeted.contains_key(&course.wanted) { course.wanted } else { course.present };
        if keeps_order(request) {
            if course.open_writes > 0 && (best != course.present || !course.held.is_empty()) {
                course.held.push(id);
                return None;
            }
            (course.present, course.open_writes) = (best, course.open_writes + 1);
        }
        Some(best)
    }

    /// Notes the end of a call that has had a connection, and returns the calls that have waited for it.
    pub(in crate::remote) fn note_end(&mut self, request: &Sending) -> Vec<u64> {
        let Some(course) = keeps_order(request).then(|| self.courses.get_mut(&request.group)).flatten()
        else {
            return Vec::new();
        };
        course.open_writes -= 1;
        if course.open_writes == 0 { std::mem::take(&mut course.held) } else { Vec::new() }
    }

    /// Takes a node's word on where a range is led.
    pub(in crate::remote) fn handle_leader(&mut self, now: Duration, group: GroupId, address: &str) {
        let Some(course) = self.courses.get_mut(&group) else { return };
        course.wanted = match self.leaders.get(address) {
            Some(Leader::Connected(connection)) => *connection,
            Some(Leader::FailedAt(at)) if now < *at + RETRY_AFTER => return,
            _ => {
                self.count += 1;
                self.leaders.insert(address.to_owned(), Leader::Connected(Connection(self.count)));
                self.unstarted.push((Connection(self.count), address.to_owned()));
                Connection(self.count)
            }
        };
    }

    /// The connections to leaders, greeted or not.
    pub(in crate::remote) fn of_leaders(&self) -> impl Iterator<Item = Connection> {
        self.leaders
            .values()
            .filter_map(|own| if let Leader::Connected(own) = own { Some(*own) } else { None })
    }

    /// Lets the connection to a leader take calls, unless it has been given up.
    pub(in crate::remote) fn handle_greeting(&mut self, connection: Connection, thread: Waker) {
        if self.of_leaders().any(|own| own == connection) {
            self.greeted.entry(connection).or_insert_with(|| Outbox::new(thread));
        }
    }

    /// Gives up the connection to a leader. The main one takes its ranges and its calls.
    pub(in crate::remote) fn give_up(&mut self, now: Duration, connection: Connection) {
        for leader in self.leaders.values_mut() {
            if matches!(leader, Leader::Connected(own) if *own == connection) {
                *leader = Leader::FailedAt(now);
            }
        }
        for course in self.courses.values_mut().filter(|course| course.present == connection) {
            course.present = Connection::MAIN;
        }
        if let Some(lost) = self.greeted.remove(&connection) {
            lost.unsent.into_iter().chain(lost.refused).for_each(|call| self.main.add(call));
        }
    }
}
