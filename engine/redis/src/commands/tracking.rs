//! CLIENT TRACKING: a client caches what it reads, and is told which keys change.

use net::resp::reply;

use crate::SYNTAX;
use crate::base::answer::field;
use crate::base::args::{Options, integer, is, text};
use crate::base::errors::Stop;
use crate::exec::broadcast::Broadcast;
use crate::front::plan::{Ask, Plan, refuse};
use crate::front::session::Session;
use crate::front::tracking::{Mode, Tracking};

const PREFIXES_MAX: usize = 1024;

impl Tracking {
    fn parse(mut options: Options<'_, '_>, view: &dyn crate::ClusterView) -> Result<Tracking, Stop> {
        let mut asked = Tracking::default();
        while !options.is_empty() {
            if let Some([id]) = options.take("REDIRECT") {
                let id = u64::try_from(integer(id)?)
                    .ok()
                    .filter(|id| view.has_client(*id) || view.is_remote_client(*id))
                    .ok_or("ERR The client ID you want redirect to does not exist")?;
                if asked.redirect.replace(id).is_some() {
                    return Err("ERR A client can only redirect to a single other client".into());
                }
            } else if let Some([prefix]) = options.take("PREFIX") {
                asked.prefixes.push(prefix.to_vec());
            } else if options.flag("NOLOOP") {
                asked.has_no_loop = true;
            } else {
                let modes = [("BCAST", Mode::Broadcast), ("OPTIN", Mode::OptIn), ("OPTOUT", Mode::OptOut)];
                let (_, mode) = modes.into_iter().find(|(word, _)| options.flag(word)).ok_or(SYNTAX)?;
                match [std::mem::replace(&mut asked.mode, mode), mode] {
                    [old, new] if old == new || old == Mode::Read => {}
                    both if both.contains(&Mode::Broadcast) => {
                        return Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into());
                    }
                    _ => return Err("ERR You can't use both OPTIN and OPTOUT".into()),
                }
            }
        }
        match (asked.mode, asked.prefixes.len()) {
            (Mode::Broadcast, 0) => asked.prefixes.push(Vec::new()),
            (Mode::Broadcast, _) | (_, 0) => {}
            _ => return Err("ERR PREFIX option requires BCAST mode to be enabled".into()),
        }
        Ok(asked)
    }

    /// Takes over the prefixes of the tracking that is on.
    fn follow(mut self, old: Option<&Tracking>) -> Result<Tracking, Stop> {
        let switched = match old.map(|old| [old.mode, self.mode]).filter(|[old, new]| old != new) {
            Some(both) if both.contains(&Mode::Broadcast) => Some("BCAST mode on/off"),
            both => both.filter(|both| !both.contains(&Mode::Read)).map(|_| "OPTIN/OPTOUT mode"),
        };
        if let Some(what) = switched {
            let words =
                "before disabling tracking for this client, and then re-enabling it with a different mode.";
            return Err(format!("ERR You can't switch {what} {words}").into());
        }
        let new = self.prefixes.len();
        self.prefixes.extend(old.iter().flat_map(|old| old.prefixes.clone()));
        if self.prefixes.len() > PREFIXES_MAX
            || self.prefixes.iter().any(|prefix| prefix.len() > crate::KEY_BYTES_MAX)
        {
            return Err(format!(
                "ERR a connection tracks at most {PREFIXES_MAX} prefixes, each as long as a key"
            )
            .into());
        }
        for (at, prefix) in self.prefixes[..new].iter().enumerate() {
            let mut others = self.prefixes.iter().enumerate().skip(at + 1);
            if let Some((place, other)) =
                others.find(|(_, other)| other.starts_with(prefix) || prefix.starts_with(other))
            {
                let (prefix, other, which) =
                    (text(prefix), text(other), if place < new { "another provided" } else { "an existing" });
                let rule = "Prefixes for a single client must not overlap.";
                return Err(
                    format!("ERR Prefix '{prefix}' overlaps with {which} prefix '{other}'. {rule}").into()
                );
            }
        }
        Ok(self)
    }
}

fn done<'a>(result: Result<(), Stop>, out: &mut Vec<u8>) -> Plan<'a> {
    if let Err(Stop::Refused(words)) = result {
        return refuse(out, format_args!("{words}"));
    }
    reply::ok(out);
    Plan::Done
}

pub(super) fn switch<'a>(Ask { args, session, view, out, .. }: Ask<'a, '_>) -> Plan<'a> {
    let asked = Tracking::parse(Options(&args[3..]), view).and_then(|asked| match args[2] {
        on if is(on, "ON") => Ok(Some(Box::new(asked.follow(session.tracking.as_deref())?))),
        off if is(off, "OFF") => Ok(None),
        _ => Err(SYNTAX.into()),
    });
    let redirect = asked.as_ref().ok().and_then(|asked| asked.as_ref()?.redirect);
    if let Some(to) = redirect.filter(|to| view.is_remote_client(*to)) {
        session.broadcast = Some(Box::new(Broadcast::Invalidate { to, keys: Some(Vec::new()) }));
    }
    done(asked.map(|asked| session.tracking = asked), out)
}

fn opt(session: &mut Session, word: &[u8]) -> Result<(), Stop> {
    let off = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled";
    let tracking = session.tracking.as_mut().ok_or(off)?;
    let words = [("YES", Mode::OptIn, "OPTIN"), ("NO", Mode::OptOut, "OPTOUT")];
    let (word, mode, name) = words.into_iter().find(|(known, ..)| is(word, known)).ok_or(SYNTAX)?;
    if tracking.mode != mode {
        return Err(format!(
            "ERR CLIENT CACHING {word} is only valid when tracking is enabled in {name} mode."
        )
        .into());
    }
    tracking.has_opted = true;
    Ok(())
}

pub(super) fn caching<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    done(opt(ask.session, ask.args[2]), ask.out)
}

pub(super) fn describe<'a>(Ask { session, out, .. }: Ask<'a, '_>) -> Plan<'a> {
    let tracking = session.tracking.clone().unwrap_or_default();
    let mut flags = vec![if session.tracking.is_some() { "on" } else { "off" }];
    flags.extend(match tracking.mode {
        Mode::Read => &[][..],
        Mode::Broadcast => &["bcast"],
        Mode::OptIn => &["optin", "caching-yes"][..=tracking.has_opted.into()],
        Mode::OptOut => &["optout", "caching-no"][..=tracking.has_opted.into()],
    });
    flags.extend(tracking.has_no_loop.then_some("noloop"));
    flags.extend(tracking.has_lost_redirect.then_some("broken_redirect"));
    reply::map_header(out, 3, session.proto);
    reply::set_header(field(out, "flags"), flags.len(), session.proto);
    flags.iter().for_each(|flag| reply::bulk(out, flag.as_bytes()));
    reply::integer(field(out, "redirect"), session.redirect());
    reply::array_header(field(out, "prefixes"), tracking.prefixes.len());
    tracking.prefixes.iter().for_each(|prefix| reply::bulk(out, prefix));
    Plan::Done
}
