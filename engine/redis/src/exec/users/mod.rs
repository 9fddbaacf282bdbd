//! Users and their rights, in the language of `ACL SETUSER`.
//!
//! Rules are kept as names and applied without the table of commands, so every release comes to the same user.

mod denial;
mod selector;
#[cfg(test)]
mod tests;

use std::sync::{Arc, LazyLock};

pub(crate) use denial::cut;
pub use denial::{Denial, Denied, Reason};
pub(crate) use selector::Selector;

use crate::base::args::{is, text};
use crate::base::dialect::Dialect;
use crate::base::password::{Password, password_of};
use crate::exec::broadcast::Sort;
use crate::spec::{Registry, Spec, Specs};

/// The user of a connection that has not logged in.
pub const DEFAULT: &[u8] = b"default";

/// What is wrong with a rule, in Redis's words.
type Problem = &'static str;
const SYNTAX: Problem = "Syntax error";

/// A user: name, passwords and rights.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: Vec<u8>,
    /// The entry of group 0 that made it. This tells it from a deleted user of its name.
    pub since: u64,
    is_on: bool,
    takes_any_password: bool,
    passwords: Vec<Password>,
    pub(crate) root: Selector,
    pub(crate) selectors: Vec<Selector>,
}

/// Whether bytes cannot stand in a name or a pattern.
pub(crate) fn has_spaces(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| matches!(byte, 0 | b'\t'..=b'\r' | b' '))
}

/// The rules among the arguments of ACL SETUSER: a selector may span several.
pub(crate) fn join_selectors(mut args: &[&[u8]]) -> Result<Vec<Vec<u8>>, String> {
    let mut rules = Vec::new();
    while let Some(first) = args.first() {
        let last = args.iter().position(|arg| !first.starts_with(b"(") || arg.ends_with(b")"));
        let last = last.ok_or_else(|| {
            format!("ERR Unmatched parenthesis in acl selector starting at '{}'.", text(first))
        })?;
        rules.push(args[..=last].join(&b' '));
        args = &args[last + 1..];
    }
    Ok(rules)
}

/// A rule with the digest in the place of its password.
pub(crate) fn without_password(rule: &[u8]) -> Vec<u8> {
    match rule {
        [b'>', clear @ ..] => format!("#{}", password_of(clear)).into(),
        [b'<', clear @ ..] => format!("!{}", password_of(clear)).into(),
        _ => rule.to_vec(),
    }
}

pub(crate) fn bad_rule(rule: &[u8], problem: Problem) -> String {
    format!("ERR Error in ACL SETUSER modifier '{}': {problem}", text(rule))
}

/// The rules within a selector's parentheses.
pub(crate) fn inner_rules(rule: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    let [b'(', inner @ .., b')'] = rule else { return None };
    Some(inner.split(u8::is_ascii_whitespace).filter(|rule| !rule.is_empty()))
}

impl User {
    /// A disabled user without rights.
    pub(crate) fn new(name: &[u8], since: u64) -> User {
        User { name: name.to_vec(), since, ..User::default() }
    }

    /// The user `default` of a new cluster: no password, all rights.
    pub(crate) fn first() -> &'static Arc<User> {
        static FIRST: LazyLock<Arc<User>> = LazyLock::new(|| {
            Arc::new(User::decode(b"default\t0\ton\tnopass\t~*\t&*\t+@all").expect("the rules are right"))
        });
        &FIRST
    }

    pub(crate) fn apply(&mut self, rule: &[u8]) -> Result<(), Problem> {
        let digest = |hex| {
            Password::from_hex(hex)
                .ok_or("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")
        };
        if let Some(mut rules) = inner_rules(rule) {
            let mut selector = Selector::default();
            rules.try_for_each(|rule| selector.apply(rule))?;
            // A script that sets users up may run at each start, and users outlast it.
            if !self.selectors.contains(&selector) {
                self.selectors.push(selector);
            }
            return Ok(());
        }
        match rule {
            [b'>' | b'<', ..] => return self.apply(&without_password(rule)),
            [b'#', hex @ ..] => {
                let new = Some(digest(hex)?).filter(|password| !self.passwords.contains(password));
                self.passwords.extend(new);
                self.takes_any_password = false;
            }
            [b'!', hex @ ..] => {
                let password = digest(hex)?;
                let at = self.passwords.iter().position(|known| *known == password);
                self.passwords
                    .remove(at.ok_or("The password you are trying to remove from the user does not exist")?);
            }
            _ if is(rule, "on") || is(rule, "off") => self.is_on = is(rule, "on"),
            _ if is(rule, "nopass") || is(rule, "resetpass") => {
                (self.takes_any_password, self.passwords) = (is(rule, "nopass"), Vec::new());
            }
            _ if is(rule, "clearselectors") => self.selectors.clear(),
            _ if is(rule, "reset") => *self = User::new(&self.name, self.since),
            // RESTORE checks every payload.
            _ if rule.is_empty() || is(rule, "sanitize-payload") || is(rule, "skip-sanitize-payload") => {}
            _ => self.root.apply(rule)?,
        }
        Ok(())
    }

    /// The digests of the passwords.
    pub fn passwords(&self) -> &[Password] {
        &self.passwords
    }

    /// The same user with other passwords. With none, any will do.
    pub(crate) fn with_passwords(&self, passwords: Vec<Password>) -> User {
        User { takes_any_password: passwords.is_empty(), passwords, ..self.clone() }
    }

    /// Whether this user is enabled and takes any password.
    pub fn is_open(&self) -> bool {
        self.is_on && self.takes_any_password
    }

    /// Whether a password logs in. Digests are compared, so the time that it takes tells nothing.
    pub fn accepts(&self, clear: &[u8]) -> bool {
        self.has_password(password_of(clear))
    }

    /// The same by the password's digest.
    pub fn has_password(&self, password: Password) -> bool {
        self.is_open() || self.is_on && self.passwords.contains(&password)
    }

    /// Whether this user can log in and change users.
    pub(crate) fn can_administer(&self) -> bool {
        let can_log_in = self.is_open() || self.is_on && !self.passwords.is_empty();
        can_log_in && self.permits(&[b"acl", b"setuser"])
    }

    /// Whether this user may add a node. A node gets all keys and users, so that takes the right from which
    /// all others follow.
    pub fn may_add_nodes(&self) -> bool {
        self.permits(&[b"acl", b"setuser"])
    }

    /// Whether every login that was valid for `earlier` is still valid.
    pub(crate) fn keeps_logins_of(&self, earlier: &User) -> bool {
        self.is_open()
            || !earlier.is_open() && earlier.passwords.iter().all(|password| self.has_password(*password))
    }

    /// Whether no command needs a check.
    #[inline]
    pub fn has_all_rights(&self) -> bool {
        self.root.has_all_rights()
    }

    fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.selectors)
    }

    /// Why no selector allows a command, from the selector that passed the most checks.
    pub(crate) fn denial<'a>(&self, row: &Spec, args: &'a [&'a [u8]]) -> Option<Denial<'a>> {
        if self.has_all_rights() {
            return None;
        }
        self.all_selectors()
            .try_fold(None, |worst, selector| Some(worst.max(Some(selector.denial(row, args)?))))?
    }

    /// Whether this user may run a command of the table.
    pub fn permits(&self, args: &[&[u8]]) -> bool {
        Registry::named(args).is_some_and(|row| self.denial(row, args).is_none())
    }

    pub(crate) fn may_listen(&self, sort: Sort, name: &[u8]) -> bool {
        self.all_selectors().any(|selector| selector.allows_channel(name, sort == Sort::Pattern))
    }

    /// Its flags as a dialect shows them. RESTORE checks the payloads of every user.
    pub(crate) fn flags(&self, dialect: Dialect) -> impl Iterator<Item = &'static str> {
        std::iter::once(if self.is_on { "on" } else { "off" })
            .chain(self.takes_any_password.then_some("nopass"))
            .chain(dialect.is_8().then_some("sanitize-payload"))
    }

    /// The rules that make this user of a new one.
    pub(crate) fn rules(&self, dialect: Dialect) -> Vec<Vec<u8>> {
        let passwords = self.passwords.iter().map(|password| format!("#{password}").into());
        let selectors =
            self.selectors.iter().map(|selector| [b"(", &selector.rules().join(&b' ')[..], b")"].concat());
        self.flags(dialect)
            .map(Vec::from)
            .chain(passwords)
            .chain(self.root.rules())
            .chain(selectors)
            .collect()
    }

    /// The name, `since` and the rules, parted by tabs.
    pub(crate) fn encode(&self) -> Vec<u8> {
        [vec![self.name.clone(), self.since.to_string().into()], self.rules(Dialect::Redis7)]
            .concat()
            .join(&b'\t')
    }

    pub(crate) fn decode(line: &[u8]) -> Option<User> {
        let mut fields = line.split(|byte| *byte == b'\t');
        let mut user = User::new(fields.next()?, text(fields.next()?).parse().ok()?);
        fields.try_for_each(|rule| user.apply(rule)).ok().map(|()| user)
    }
}
