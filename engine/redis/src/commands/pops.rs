//! What lists and sorted sets share: pops from the first of several keys that has elements.

use std::time::Duration;

use crate::SYNTAX;
use crate::base::args::{Options, at_least, is, timeout};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::data::keyspace::Keyspace;
use crate::data::types::{Collection, End, KeyIn};
use crate::exec::waiting::{Want, Wants};

/// What a type's commands call its front and its back.
pub(super) type EndNames = [&'static str; 2];

pub(super) fn end(arg: &[u8], names: EndNames) -> Result<End, Stop> {
    let named = names.into_iter().zip([End::Front, End::Back]).find(|(name, _)| is(arg, name));
    Ok(named.ok_or(SYNTAX)?.1)
}

/// The arguments of such a pop.
pub(super) struct Pop<'s, 'a> {
    keys: &'s [&'a [u8]],
    timeout: Option<Duration>,
    pub(super) end: End,
    /// `None`: one element, not in an array.
    pub(super) count: Option<usize>,
}

impl<'s, 'a> Pop<'s, 'a> {
    /// As BLPOP has them: keys, and a timeout.
    pub(super) fn one(dialect: Dialect, args: &'s [&'a [u8]], end: End) -> Result<Pop<'s, 'a>, Stop> {
        let (last, keys) = args[1..].split_last().ok_or(SYNTAX)?;
        Ok(Pop { keys, timeout: timeout(dialect, last)?, end, count: None })
    }

    /// As LMPOP has them.
    pub(super) fn many(args: &'s [&'a [u8]], names: EndNames) -> Result<Pop<'s, 'a>, Stop> {
        let len = at_least(args[1], 1, "ERR numkeys should be greater than 0")?;
        let Some((keys, [name, options @ ..])) = args[2..].split_at_checked(len) else {
            return Err(SYNTAX.into());
        };
        let (end, mut options) = (end(name, names)?, Options(options));
        let count = options
            .take("COUNT")
            .map_or(Ok(1), |[count]| at_least(count, 1, "ERR count should be greater than 0"))?;
        options.end()?;
        Ok(Pop { keys, timeout: None, end, count: Some(count) })
    }

    /// The same behind a timeout.
    pub(super) fn many_blocking(
        dialect: Dialect,
        args: &'s [&'a [u8]],
        names: EndNames,
    ) -> Result<Pop<'s, 'a>, Stop> {
        let pop = Pop::many(&args[1..], names)?;
        Ok(Pop { timeout: timeout(dialect, args[1])?, ..pop })
    }

    pub(super) fn wants(&self, want: &Want) -> Option<Wants<'a>> {
        Some(Wants {
            keys: self.keys.iter().map(|key| (*key, want.clone())).collect(),
            timeout: self.timeout,
            claims_after_ms: None,
        })
    }

    /// The first key that exists and is not skipped, with its collection.
    pub(super) fn source<C: Collection>(
        &self,
        keys: &dyn Keyspace,
        db: u8,
        skipped: &[bool],
    ) -> Result<Option<(KeyIn<'a>, C)>, Stop> {
        for (_, key) in self.keys.iter().enumerate().filter(|(at, _)| skipped.get(*at) != Some(&true)) {
            if let Some(found) = C::find(keys, (db, key))? {
                return Ok(Some(((db, key), found)));
            }
        }
        Ok(None)
    }
}
