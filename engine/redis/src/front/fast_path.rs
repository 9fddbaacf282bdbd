//! The fast path of planning: a command on one key, of a connection in its usual state, in a cluster of one group.
//!
//! Such a command leaves its connection in that state, so the state is checked once for a whole pipeline. Every other
//! command, and every refusal, is left to [`plan`](super::plan::plan).

use net::level::Level;
use raft::GroupId;

use super::plan::{Request, command_of, is_on_one_key};
use super::session::{Login, Session};
use super::table::{self, Row};
use super::view::ClusterView;
use crate::spec::Mark;

/// The facts of the cluster that the fast path needs. They hold for one turn.
#[derive(Clone, Copy, Debug)]
pub struct FastPath {
    group: GroupId,
    level: Level,
}

impl FastPath {
    /// The fast path of a cluster, if it has one now.
    #[inline]
    pub fn of(view: &impl ClusterView) -> Option<FastPath> {
        let group = view.sole_group().filter(|_| !view.is_out_of_memory())?;
        Some(FastPath { group, level: view.level() })
    }

    /// Whether a connection may run any command on keys at once, and wants nothing but its reply.
    #[inline]
    pub fn admits(session: &Session) -> bool {
        session.login != Login::Missing
            && session.transaction.is_none()
            && session.tracking.is_none()
            && !session.only_listens()
            && !session.is_silent
            && session.skipped_replies == 0
            && session.user.has_all_rights()
    }

    /// The row and the request of an [admitted](FastPath::admits) connection's command. It changes nothing, so
    /// [`Session::note_planned`] must follow if the request is made.
    #[inline(always)] // its result would travel through memory
    pub fn plan<'a>(self, session: &Session, args: &'a [&'a [u8]]) -> Option<(&'static Row, Request<'a>)> {
        let row = table::find(args.first()?)?;
        let is_fast = row.is(Mark::PlannedByKeys)
            && row.takes(args.len())
            && is_on_one_key(row, args)
            && row.level <= self.level;
        if !is_fast {
            return None;
        }
        let command = command_of(self.level, session.db, row, args).ok()?;
        Some((row, Request { group: self.group, slot: 0, command }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::commands::trial::At;
    use crate::front::plan::{Plan, plan};
    use crate::front::table::Rows;
    use crate::spec::Registry;

    fn session() -> Session {
        let address = "127.0.0.1:1".parse().unwrap();
        Session::new(1, address, address, Duration::ZERO)
    }

    #[test]
    fn the_fast_path_makes_the_request_of_the_general_plan() {
        let long = "k".repeat(crate::KEY_BYTES_MAX + 1);
        let words = ["1", "1", "2", "0", "-1", "x", "EX", "NX", "GET", "FIELDS", "*", "LEFT", &long];
        let (mut rng, mut taken) = (fastrand::Rng::with_seed(1), std::collections::BTreeSet::new());
        for row in Registry::rows().iter().flat_map(|row| std::iter::repeat_n(row, 300)) {
            let (view, mut session) = (At(Level(rng.u16(1..=4))), session());
            session.db = rng.u8(..2);
            let mut args = vec![row.name.as_bytes()];
            args.extend((0..rng.usize(..6)).map(|_| words[rng.usize(..words.len())].as_bytes()));
            let Some((row, fast)) = FastPath::of(&view).unwrap().plan(&session, &args) else { continue };
            assert!(row.subcommands.is_empty() && !row.is_decided(), "{}", row.name);
            let (mut noted, mut out) = (session.clone(), Vec::new());
            let general = plan(&mut session, &args, &view, &mut out);
            assert!(matches!(&general, Plan::One(request) if *request == fast), "{general:?} for {fast:?}");
            noted.note_planned(row);
            assert_eq!((format!("{noted:?}"), out), (format!("{session:?}"), Vec::new()));
            taken.insert(row.name);
        }
        assert!(["get", "set", "hset", "zadd", "lpush", "expire"].iter().all(|name| taken.contains(name)));
    }

    #[test]
    fn only_a_connection_in_its_usual_state_is_admitted() {
        for line in ["MULTI", "SUBSCRIBE a", "CLIENT REPLY OFF", "CLIENT REPLY SKIP", "CLIENT TRACKING ON"] {
            let (args, mut session) = (Vec::from_iter(line.split(' ').map(str::as_bytes)), session());
            assert!(FastPath::admits(&session));
            drop(plan(&mut session, &args, &At(Level(4)), &mut Vec::new()));
            assert!(!FastPath::admits(&session), "{line}");
        }
        assert!(!FastPath::admits(&Session { login: Login::Missing, ..session() }));
        assert!(!FastPath::admits(&Session { user: Default::default(), ..session() }));
    }
}
