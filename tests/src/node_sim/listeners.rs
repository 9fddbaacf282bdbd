//! Connections that only listen, and the check of what they hear: while one stays open, it gets each message,
//! keyspace event, invalidation and awaited element once, and nothing that was acknowledged before it asked.

use std::collections::BTreeSet;

use testkit::client::Value;

use super::machine::client_address;
use super::script::Script;
use crate::core_sim::violation::require;

/// A node brings a notice or closes the connection within this time.
const NOTICED_WITHIN_US: u64 = 12_000_000;

/// What a listener waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Messages,
    Events,
    Invalidations,
    Element,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Messages, Kind::Events, Kind::Invalidations, Kind::Element];

    /// The commands of a listener, and the number of replies that show that it listens.
    fn commands(self, machine: usize) -> (String, usize) {
        match self {
            Kind::Messages => ("SUBSCRIBE news".to_owned(), 1),
            Kind::Events => ("SUBSCRIBE __keyevent@0__:set".to_owned(), 1),
            Kind::Invalidations => ("HELLO 3\r\nCLIENT TRACKING ON BCAST PREFIX k".to_owned(), 2),
            Kind::Element => (format!("DEL jobs{machine}\r\nBLPOP jobs{machine} 0"), 1),
        }
    }
}

#[derive(Debug)]
struct Listener {
    machine: usize,
    kind: Kind,
    /// What was acknowledged before it asked, and what has been acknowledged since it listens.
    earlier: BTreeSet<String>,
    owed: BTreeSet<String>,
}

/// The listeners of a script, in the order of their connections in the world.
#[derive(Default)]
pub(super) struct Listeners {
    all: Vec<Listener>,
    acknowledged: Vec<(Kind, String)>,
    writes: usize,
}

impl Listeners {
    /// Connects a listener of each kind to a machine, and does not wait for their replies.
    pub(super) fn connect(&mut self, script: &mut Script, machine: usize) {
        for kind in Kind::ALL {
            script.world.add_listener(client_address(machine, 0), &kind.commands(machine).0);
            let earlier =
                self.acknowledged.iter().filter(|(of, _)| *of == kind).map(|(_, name)| name.clone());
            self.all.push(Listener { machine, kind, earlier: earlier.collect(), owed: BTreeSet::new() });
        }
    }

    /// Sets a new key and publishes its name through a machine.
    pub(super) fn write(&mut self, script: &mut Script, machine: usize) {
        self.writes += 1;
        let name = format!("k{}", self.writes);
        self.ask(script, machine, (&format!("SET {name} 1"), &name), |it| {
            matches!(it.kind, Kind::Events | Kind::Invalidations)
        });
        self.ask(script, machine, (&format!("PUBLISH news {name}"), &name), |it| it.kind == Kind::Messages);
    }

    /// Publishes a new name through a machine, in a script that writes `key`.
    pub(super) fn publish_in_script(&mut self, script: &mut Script, machine: usize, key: &str) {
        self.writes += 1;
        let name = format!("m{}", self.writes);
        let line =
            format!(r#"EVAL "redis.call('incr',KEYS[1]) redis.call('publish','news','{name}')" 1 {key}"#);
        self.ask(script, machine, (&line, &name), |it| it.kind == Kind::Messages);
    }

    /// Pushes an element for the blocked client of each machine.
    pub(super) fn push(&mut self, script: &mut Script, machine: usize) {
        for to in 0..script.world.machines.len() {
            self.writes += 1;
            let name = format!("job{}", self.writes);
            self.ask(script, machine, (&format!("RPUSH jobs{to} {name}"), &name), |it| {
                (it.kind, it.machine) == (Kind::Element, to)
            });
        }
    }

    /// Sends a command once. If it is acknowledged, the selected listeners that listened before are owed its
    /// name.
    fn ask(
        &mut self,
        script: &mut Script,
        machine: usize,
        (line, name): (&str, &str),
        is_selected: impl Fn(&Listener) -> bool,
    ) {
        let replies = Vec::from_iter(script.world.listeners.iter().map(|it| it.replies.len()));
        if script.ask_at_once(machine, line).is_none_or(|reply| reply.error_code().is_some()) {
            return;
        }
        for (listener, replies) in self.all.iter_mut().zip(replies).filter(|(it, _)| is_selected(it)) {
            self.acknowledged.push((listener.kind, name.to_owned()));
            if replies >= listener.kind.commands(listener.machine).1 {
                listener.owed.insert(name.to_owned());
            }
        }
    }

    /// Gives the nodes their time, checks all listeners and disconnects them. Returns the machines that have
    /// closed any.
    pub(super) fn check(&mut self, script: &mut Script) -> BTreeSet<usize> {
        script.pass(NOTICED_WITHIN_US);
        let mut closers = BTreeSet::new();
        for (listener, (replies, is_open)) in self.all.drain(..).zip(script.world.end_listeners()) {
            let Listener { machine, kind, earlier, owed } = &listener;
            let (first, who) = (kind.commands(*machine).1, format!("{kind:?} at machine {machine}"));
            let notices = Vec::from_iter(replies.iter().skip(first).filter_map(|push| push.items()?.last()));
            let names = notices.iter().flat_map(|last| last.items().unwrap_or(std::slice::from_ref(*last)));
            let mut heard = BTreeSet::new();
            for name in names.filter_map(Value::text) {
                let is_new = !earlier.contains(&name) && heard.insert(name.clone());
                require!(is_new, "listeners", "{who}: {name} is repeated, or from before its time");
            }
            let has_flushed = notices.contains(&&Value::Null);
            let missed = Vec::from_iter(owed.difference(&heard).filter(|_| !has_flushed));
            require!(!is_open || replies.len() >= first, "listeners", "{who} has no reply");
            require!(!is_open || missed.is_empty(), "listeners", "{who} is open, and lacks {missed:?}");
            closers.extend((!is_open).then_some(*machine));
        }
        closers
    }
}
