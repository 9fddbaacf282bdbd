//! Commands, keys and channels that are allowed together.

use super::{Denial, Problem, Reason, SYNTAX, has_spaces};
use crate::base::args::{is, text};
use crate::base::glob;
use crate::spec::{Flag, Spec, Touches};

/// What may be done to a key, as bits.
const READ: u8 = 1;
const WRITE: u8 = 2;

const BEHIND_ALL_KEYS: Problem = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
have any effect. Try 'resetkeys' to start with an empty list of patterns";
const BEHIND_ALL_CHANNELS: Problem = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and \
does not have any effect. Try 'resetchannels' to start with an empty list of channels";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selector {
    /// Whether a command is allowed that no rule names.
    has_all_commands: bool,
    /// A category, a command or `command|argument`, and whether it is allowed. The last that applies decides.
    commands: Vec<(String, bool)>,
    has_all_keys: bool,
    keys: Vec<(Vec<u8>, u8)>,
    has_all_channels: bool,
    channels: Vec<Vec<u8>>,
}

impl Selector {
    pub(super) fn apply(&mut self, rule: &[u8]) -> Result<(), Problem> {
        match rule {
            _ if has_spaces(rule) => return Err(SYNTAX),
            _ if is(rule, "allkeys") || rule == b"~*" => (self.has_all_keys, self.keys) = (true, Vec::new()),
            _ if is(rule, "resetkeys") => (self.has_all_keys, self.keys) = (false, Vec::new()),
            _ if is(rule, "allchannels") || rule == b"&*" => {
                (self.has_all_channels, self.channels) = (true, Vec::new())
            }
            _ if is(rule, "resetchannels") => (self.has_all_channels, self.channels) = (false, Vec::new()),
            _ if is(rule, "allcommands") || is(rule, "nocommands") => {
                self.add_command(b"@all", is(rule, "allcommands"))
            }
            [sign @ (b'+' | b'-'), name @ ..] => self.add_command(name, *sign == b'+'),
            [b'~' | b'%', ..] if self.has_all_keys => return Err(BEHIND_ALL_KEYS),
            [b'~', pattern @ ..] => self.add_keys(pattern, READ | WRITE),
            [b'%', rest @ ..] => {
                let mut halves = rest.splitn(2, |byte| *byte == b'~');
                let rights =
                    halves.next().unwrap_or_default().iter().try_fold(0, |rights, letter| match letter {
                        b'R' | b'r' => Some(rights | READ),
                        b'W' | b'w' => Some(rights | WRITE),
                        _ => None,
                    });
                self.add_keys(
                    halves.next().unwrap_or_default(),
                    rights.filter(|rights| *rights != 0).ok_or(SYNTAX)?,
                );
            }
            [b'&', ..] if self.has_all_channels => return Err(BEHIND_ALL_CHANNELS),
            [b'&', pattern @ ..] if self.allows_channel(pattern, true) => {}
            [b'&', pattern @ ..] => self.channels.push(pattern.to_vec()),
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    /// Adds a rule, and drops those that it leaves without an effect.
    fn add_command(&mut self, name: &[u8], allows: bool) {
        let name = text(name).to_ascii_lowercase();
        if name == "@all" {
            return (self.has_all_commands, self.commands) = (allows, Vec::new());
        }
        self.commands.retain(|(old, _)| {
            !old.strip_prefix(&name).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        });
        self.commands.push((name, allows));
        let idle = self.commands.iter().take_while(|(_, allows)| *allows == self.has_all_commands).count();
        self.commands.drain(..idle);
    }

    fn add_keys(&mut self, pattern: &[u8], rights: u8) {
        match self.keys.iter_mut().find(|(known, _)| known == pattern) {
            Some((_, known)) => *known |= rights,
            None => self.keys.push((pattern.to_vec(), rights)),
        }
        if self.has_on_all_keys(READ | WRITE) {
            (self.has_all_keys, self.keys) = (true, Vec::new());
        }
    }

    fn has_on_all_keys(&self, needed: u8) -> bool {
        self.has_all_keys
            || self.keys.iter().any(|(pattern, rights)| pattern == b"*" && rights & needed == needed)
    }

    #[inline]
    pub(super) fn has_all_rights(&self) -> bool {
        self.has_all_commands && self.has_all_keys && self.has_all_channels && self.commands.is_empty()
    }

    fn allows_command(&self, row: &Spec, args: &[&[u8]]) -> bool {
        let applies = |name: &str| match name.split_once('|') {
            Some((command, first)) => is(args[0], command) && args.get(1).is_some_and(|arg| is(arg, first)),
            None if name.starts_with('@') => row.is_in(name),
            None => is(args[0], name),
        };
        let last = self.commands.iter().rfind(|(name, _)| applies(name));
        last.map_or(self.has_all_commands, |(_, allows)| *allows) || row.has(Flag::NoAuth)
    }

    fn allows_key(&self, key: &[u8], flags: &str) -> bool {
        let needed = flags.split(' ').fold(0, |needed, flag| match flag {
            "access" => needed | READ,
            "insert" | "update" | "delete" => needed | WRITE,
            _ => needed,
        });
        flags == "not_key"
            || self
                .keys
                .iter()
                .any(|(pattern, rights)| rights & needed == needed && glob::matches(pattern, key))
    }

    /// A pattern must be one of the selector's, to the letter.
    pub(super) fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let allows =
            |pattern: &Vec<u8>| if is_pattern { pattern == name } else { glob::matches(pattern, name) };
        self.has_all_channels || self.channels.iter().any(allows)
    }

    pub(super) fn denial<'a>(&self, row: &Spec, args: &'a [&'a [u8]]) -> Option<Denial<'a>> {
        if !self.allows_command(row, args) {
            return Some(Denial { reason: Reason::Command, place: 0, object: row.full_name.as_bytes() });
        }
        if !self.has_all_keys {
            let mut keys = row.keys_and_flags(args).enumerate();
            if let Some((place, (object, _))) = keys.find(|(_, (key, flags))| !self.allows_key(key, flags)) {
                return Some(Denial { reason: Reason::Key, place, object });
            }
        }
        let channels = match row.touches {
            Touches::Channel => args.get(1..2)?,
            Touches::Channels | Touches::Patterns => &args[1..],
            Touches::AnyKey(find_option) if !self.has_on_all_keys(READ) => {
                let option = find_option(args)?;
                return Some(Denial { reason: Reason::SortOption, place: 0, object: option.as_bytes() });
            }
            Touches::AllKeys if !self.has_on_all_keys(READ) => {
                return Some(Denial { reason: Reason::Key, place: 0, object: b"*" });
            }
            _ => &[],
        };
        let are_patterns = matches!(row.touches, Touches::Patterns);
        let place = channels.iter().position(|name| !self.allows_channel(name, are_patterns))?;
        Some(Denial { reason: Reason::Channel, place, object: channels[place] })
    }

    pub(crate) fn command_rules(&self) -> Vec<Vec<u8>> {
        let rule = |name: &str, allows: bool| format!("{}{name}", if allows { '+' } else { '-' }).into();
        let named = self.commands.iter().map(|(name, allows)| rule(name, *allows));
        std::iter::once(rule("@all", self.has_all_commands)).chain(named).collect()
    }

    pub(crate) fn key_rules(&self) -> Vec<Vec<u8>> {
        let rule = |(pattern, rights): &(Vec<u8>, u8)| {
            [["", "%R~", "%W~", "~"][usize::from(*rights)].as_bytes(), pattern].concat()
        };
        self.keys.iter().map(rule).chain(self.has_all_keys.then(|| "~*".into())).collect()
    }

    pub(crate) fn channel_rules(&self) -> Vec<Vec<u8>> {
        let named = self.channels.iter().map(|pattern| [b"&", &pattern[..]].concat());
        named.chain(self.has_all_channels.then(|| "&*".into())).collect()
    }

    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let reset = if self.has_all_channels { Vec::new() } else { vec!["resetchannels".into()] };
        [self.key_rules(), reset, self.channel_rules(), self.command_rules()].concat()
    }
}
