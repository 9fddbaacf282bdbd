//! The cluster's users and settings. Group 0 keeps them, and applies their changes alike on every node.

use std::collections::BTreeMap;
use std::sync::Arc;

use net::password::PASSWORDS_MAX;
use net::resp::reply;

use crate::base::args::text;
use crate::base::errors::SYNTAX;
use crate::base::pack::{self, Pack};
use crate::base::password::Password;
use crate::base::settings::Settings;
use crate::exec::users::{DEFAULT, User, bad_rule, has_spaces};

/// The stored form of all users. Each change writes it whole.
pub const USERS_BYTES_MAX: usize = 1 << 20;
/// The most bytes of one user, because each of its commands may go through all its rules.
pub(super) const USER_BYTES_MAX: usize = 32 << 10;

/// Users and settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setup {
    /// By name, each with the length of its stored form. `default` is always there.
    users: BTreeMap<Vec<u8>, (Arc<User>, usize)>,
    /// The settings.
    pub settings: Settings,
}

/// One step of a [`SetupChange`].
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum Edit {
    /// A user's name, and rules.
    SetUser = 1,
    /// Names.
    DeleteUsers = 2,
    /// A setting's name, and its value.
    Set = 3,
}

/// A change that happens whole or not at all: a pack of edits, each its number and a pack of its words.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SetupChange(pub Vec<u8>);

/// Logs show no digests.
impl std::fmt::Debug for SetupChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SetupChange(..)")
    }
}

impl SetupChange {
    pub(crate) fn and<W: AsRef<[u8]>>(
        mut self,
        edit: Edit,
        words: impl IntoIterator<Item = W>,
    ) -> SetupChange {
        pack::put(&mut self.0, &[&[edit as u8][..], &pack::of(words)].concat());
        self
    }
}

impl Default for Setup {
    fn default() -> Setup {
        let mut setup = Setup { users: BTreeMap::new(), settings: Settings::default() };
        setup.put(User::clone(User::first()));
        setup
    }
}

impl Setup {
    /// The user of a name.
    pub fn user(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.users.get(name).map(|(user, _)| user)
    }

    /// The user `default`.
    pub fn default_user(&self) -> &Arc<User> {
        self.user(DEFAULT).expect("it is never deleted")
    }

    pub(crate) fn users(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.users.values().map(|(user, _)| user)
    }

    /// Whether a new connection must log in.
    pub fn needs_login(&self) -> bool {
        !self.default_user().is_open()
    }

    /// Gives the user `default` other passwords. With none, any will do.
    pub fn set_passwords(&mut self, passwords: Vec<Password>) {
        self.put(self.default_user().with_passwords(passwords));
    }

    /// The length of the users' stored form.
    pub fn users_bytes(&self) -> usize {
        self.users.values().map(|(_, bytes)| bytes).sum()
    }

    fn put(&mut self, user: User) -> usize {
        let bytes = "user\t\n".len() + user.encode().len();
        self.users.insert(user.name.clone(), (Arc::new(user), bytes));
        bytes
    }

    /// Applies the change of entry `index`, and writes its client's reply.
    pub fn apply(&mut self, index: u64, change: &SetupChange, out: &mut Vec<u8>) {
        match self.changed(index, change) {
            Ok((changed, deleted)) => {
                *self = changed;
                match deleted {
                    Some(count) => crate::base::answer::count(out, count),
                    None => reply::ok(out),
                }
            }
            Err(words) => reply::error(out, format_args!("{words}")),
        }
    }

    /// The setup after a change and, if that deletes users, their number.
    fn changed(&self, index: u64, change: &SetupChange) -> Result<(Setup, Option<usize>), String> {
        let (mut new, mut deleted) = (self.clone(), None);
        for edit in Pack(&change.0) {
            let (number, words) = edit.split_first().ok_or(SYNTAX)?;
            let edit =
                [Edit::SetUser, Edit::DeleteUsers, Edit::Set].into_iter().find(|edit| *edit as u8 == *number);
            match (edit, &Pack(words).collect::<Vec<_>>()[..]) {
                (Some(Edit::SetUser), [name, rules @ ..]) => {
                    if new.put(new.user_after(name, index, rules)?) > USER_BYTES_MAX {
                        return Err(too_many_rules());
                    }
                }
                (Some(Edit::DeleteUsers), names) if names.contains(&DEFAULT) => {
                    return Err("ERR The 'default' user cannot be removed".into());
                }
                (Some(Edit::DeleteUsers), names) => {
                    deleted = Some(names.iter().filter_map(|name| new.users.remove(*name)).count())
                }
                (Some(Edit::Set), [name, value])
                    if new.settings.set(&text(name), &text(value)) == Some(Ok(())) => {}
                _ => return Err(SYNTAX.into()),
            }
        }
        if new.users_bytes() > USERS_BYTES_MAX.max(self.users_bytes()) {
            return Err(format!("ERR the rules of all users have at most {} MiB", USERS_BYTES_MAX >> 20));
        }
        // No restart would undo it.
        if !new.users().any(|user| user.can_administer()) {
            return Err("ERR nobody could log in and change users any more: first give another user a password and +acl|setuser".into());
        }
        Ok((new, deleted))
    }

    /// Applies rules to a user. A user that does not exist is created in entry `index`.
    pub(crate) fn user_after(
        &self,
        name: &[u8],
        index: u64,
        rules: &[impl AsRef<[u8]>],
    ) -> Result<User, String> {
        if has_spaces(name) {
            return Err("ERR Usernames can't contain spaces or null characters".into());
        }
        if name.len() + rules.iter().map(|rule| rule.as_ref().len() + 1).sum::<usize>() > USER_BYTES_MAX {
            return Err(too_many_rules());
        }
        let mut user = self.user(name).map_or_else(|| User::new(name, index), |user| User::clone(user));
        for rule in rules.iter().map(AsRef::as_ref) {
            user.apply(rule).map_err(|problem| bad_rule(rule, problem))?;
        }
        if user.passwords().len() > PASSWORDS_MAX {
            return Err(format!("ERR there may be {PASSWORDS_MAX} passwords at a time"));
        }
        Ok(user)
    }

    /// A line for all that differs from a new cluster's: `user` or a setting's name, a tab, and the user or the value.
    pub fn encode(&self) -> Vec<u8> {
        let users = self.users().filter(|user| *user != User::first()).map(|user| ("user", user.encode()));
        let settings = self
            .settings
            .all()
            .into_iter()
            .zip(Settings::default().all())
            .filter(|(now, first)| now != first);
        let lines = users.chain(settings.map(|((name, value), _)| (name, value.into_bytes())));
        lines.flat_map(|(name, value)| [name.as_bytes(), b"\t", &value, b"\n"].concat()).collect()
    }

    /// Reads what [`encode`](Self::encode) wrote. A line that is a digest is a password of `default`.
    pub fn decode(bytes: &[u8]) -> Option<Setup> {
        let mut setup = Setup::default();
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let mut halves = line.strip_suffix(b"\n")?.splitn(2, |byte| *byte == b'\t');
            match (halves.next()?, halves.next()) {
                (b"user", Some(user)) => drop(setup.put(User::decode(user)?)),
                (name, Some(value)) => setup.settings.set(&text(name), &text(value))?.ok()?,
                (hex, None) => setup
                    .set_passwords([setup.default_user().passwords(), &[Password::from_hex(hex)?]].concat()),
            }
        }
        Some(setup)
    }
}

fn too_many_rules() -> String {
    format!("ERR the rules of one user have at most {} KiB", USER_BYTES_MAX >> 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(setup: &mut Setup, edits: &[(Edit, &str)]) -> String {
        let change = edits
            .iter()
            .fold(SetupChange::default(), |change, (edit, words)| change.and(*edit, words.split(' ')));
        let mut out = Vec::new();
        setup.apply(5, &change, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_stored_form_is_pinned() {
        let mut setup = Setup::default();
        assert_eq!(setup.encode(), b"");
        assert_eq!(
            apply(&mut setup, &[(Edit::SetUser, "u on %R~k +get (&c)"), (Edit::Set, "maxmemory 1kb")]),
            "+OK\r\n"
        );
        let stored =
            "user\tu\t5\ton\t%R~k\tresetchannels\t-@all\t+get\t(resetchannels &c -@all)\nmaxmemory\t1024\n";
        assert_eq!(text(&setup.encode()), stored);
        assert_eq!(Setup::decode(stored.as_bytes()), Some(setup));
        assert_eq!(Setup::decode(&stored.as_bytes()[..9]), None);
        let with_digest =
            Setup::decode(format!("{}\n", crate::base::password::password_of(b"a")).as_bytes()).unwrap();
        assert!(with_digest.needs_login() && with_digest.default_user().accepts(b"a"));
    }

    #[test]
    fn a_refused_change_changes_nothing() {
        let long = format!("u ~{}", "k".repeat(USER_BYTES_MAX));
        for (rules, refusal) in [
            ("default off", "-ERR nobody could"),
            ("default resetpass", "-ERR nobody could"),
            ("default -@admin", "-ERR nobody could"),
            ("u on nonsense", "-ERR Error in ACL SETUSER modifier 'nonsense'"),
            (&long, "-ERR the rules of one user"),
        ] {
            let mut setup = Setup::default();
            assert!(
                apply(&mut setup, &[(Edit::Set, "maxmemory 1"), (Edit::SetUser, rules)]).starts_with(refusal),
                "{rules}"
            );
            assert_eq!(setup, Setup::default());
        }
    }
}
