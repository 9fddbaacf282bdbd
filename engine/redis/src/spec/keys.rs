//! Which arguments of a command are keys.

use smallvec::SmallVec;

/// Places among the arguments.
pub type Places = SmallVec<usize, 2>;

/// Finds keys in any arguments, however few or wrong.
type Finder = fn(&[&[u8]]) -> Places;

/// The keys from `first` to `last` (negative: from the end) by steps, none if `first` is 0; then the movable ones.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    /// The first one's place.
    pub first: i8,
    /// The last one's.
    pub last: i8,
    /// From one to the next.
    pub step: i8,
    /// Keys whose places depend on the arguments, as COMMAND describes them.
    pub movable: &'static [Movable],
    finder: Option<Finder>,
}

/// How a client finds keys whose places depend on the arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Movable {
    /// Their number stands at this place, and they follow it by this step.
    Counted(i8, i8),
    /// They follow a word.
    Keyword {
        /// The word.
        word: &'static str,
        /// The search for it begins here; negative: from the end.
        from: i8,
        /// The last key, counted from the first; negative: from the end.
        last: i8,
        /// The keys are the remaining arguments divided by this number; 0: all of them.
        limit: i8,
    },
    /// It cannot.
    Unknown,
}

/// The keys behind their number.
fn counted<const AT: usize>(args: &[&[u8]]) -> Places {
    let count = args.get(AT).and_then(|count| usize::try_from(net::resp::parse_integer(count)?).ok());
    let behind = AT + 1..args.len();
    behind.clone().take(count.filter(|count| *count <= behind.len()).unwrap_or(0)).collect()
}

impl Keys {
    /// None.
    pub const NONE: Keys = Keys::range(0, 0, 0);
    /// The first argument.
    pub const ONE: Keys = Keys::range(1, 1, 1);
    /// The first two.
    pub const TWO: Keys = Keys::range(1, 2, 1);
    /// The one behind a subcommand.
    pub const SECOND: Keys = Keys::range(2, 2, 1);
    /// All arguments.
    pub const ALL: Keys = Keys::range(1, -1, 1);
    /// All but the first.
    pub const BEHIND_ONE: Keys = Keys::range(2, -1, 1);
    /// All but the last.
    pub const BEFORE_ONE: Keys = Keys::range(1, -2, 1);
    /// Every other argument.
    pub const PAIRS: Keys = Keys::range(1, -1, 2);
    /// As many as the first argument says, behind it.
    pub const COUNTED_FIRST: Keys = Keys::NONE.found_by(counted::<1>, &[Movable::Counted(1, 1)]);
    /// As many as the second argument says, behind it.
    pub const COUNTED: Keys = Keys::NONE.found_by(counted::<2>, &[Movable::Counted(2, 1)]);
    /// As many as the first argument says, behind it, each with a value.
    pub const COUNTED_PAIRS: Keys = Keys::NONE.found_by(
        |args| counted::<1>(args).iter().map(|at| 2 * (at - 1)).collect(),
        &[Movable::Counted(1, 2)],
    );
    /// The first argument, and as many as the second says.
    pub const ONE_AND_COUNTED: Keys = Keys::ONE
        .found_by(|args| [1].into_iter().chain(counted::<2>(args)).collect(), &[Movable::Counted(2, 1)]);

    /// Keys at fixed places.
    pub const fn range(first: i8, last: i8, step: i8) -> Keys {
        Keys { first, last, step, movable: &[], finder: None }
    }

    /// With movable keys. The function finds all keys, those at fixed places too.
    pub const fn found_by(self, finder: Finder, movable: &'static [Movable]) -> Keys {
        Keys { movable, finder: Some(finder), ..self }
    }

    /// Whether the command never has a key.
    pub fn is_none(&self) -> bool {
        self.first == 0 && self.finder.is_none()
    }

    /// Whether the first argument is the only key.
    #[inline]
    pub(crate) fn is_one(&self) -> bool {
        (self.first, self.last) == (1, 1) && self.finder.is_none()
    }

    /// Whether the command takes any number of keys in a row.
    pub(crate) fn is_list(&self) -> bool {
        self.last < 0 || matches!(self.movable, [Movable::Counted(..)])
    }

    /// The place of the first key, if that does not depend on the arguments.
    #[inline]
    pub(crate) fn first_place(&self) -> Option<i8> {
        match (self.first, self.movable) {
            (first @ 1.., _) => Some(first),
            (_, [Movable::Counted(count_at, _)]) => Some(count_at + 1),
            _ => None,
        }
    }

    /// The keys among a command's arguments.
    pub fn of<'a>(self, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> + Clone {
        self.places(args).map(|at| args[at])
    }

    /// Their places.
    #[inline]
    pub fn places(self, args: &[&[u8]]) -> impl Iterator<Item = usize> + Clone + use<> {
        let (place, len) = (|at: i8| usize::from(at.unsigned_abs()), args.len());
        let end = match self.last {
            _ if self.first == 0 || self.finder.is_some() => 0,
            last if last < 0 => (len + 1).saturating_sub(place(last)),
            last => place(last) + 1,
        };
        let found = self.finder.map(|finder| finder(args)).unwrap_or_default();
        let fixed = (place(self.first)..end.min(len)).step_by(place(self.step).max(1));
        fixed.chain(found.into_iter().filter(move |at| *at < len))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_where_the_table_says() {
        let args: [&[u8]; 5] = [b"x", b"1", b"2", b"3", b"4"];
        let keys = |keys: Keys| keys.of(&args).map(|key| key[0]).collect::<Vec<u8>>();
        assert_eq!(keys(Keys::NONE), b"");
        assert_eq!(keys(Keys::ONE), b"1");
        assert_eq!(keys(Keys::ALL), b"1234");
        assert_eq!(keys(Keys::BEHIND_ONE), b"234");
        assert_eq!(keys(Keys::BEFORE_ONE), b"123");
        assert_eq!(keys(Keys::PAIRS), b"13");
        assert_eq!(keys(Keys::COUNTED), b"34");
        assert_eq!(keys(Keys::COUNTED_FIRST), b"2");
        assert_eq!(keys(Keys::ONE_AND_COUNTED), b"134");
    }
}
