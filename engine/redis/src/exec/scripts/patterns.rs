//! The patterns of Lua 5.1. Lua's own matcher recurses without a limit and cannot be interrupted; this one keeps its choices in a
//! bounded list and counts its steps.

use std::ops::Range;

use smallvec::SmallVec;

use super::{Budget, Failed};

/// As in Lua.
const CAPTURES_MAX: usize = 32;

/// The repetitions of one match that could have taken more or fewer bytes.
const CHOICES_MAX: usize = 200_000;

/// The steps in a unit of work.
const UNIT_STEPS: usize = 8;

/// The steps that are counted together.
const STEPS_MAX: usize = 1024;

/// What a pair of parentheses has captured.
#[derive(Clone)]
pub(super) enum Capture {
    Text(Range<usize>),
    Position(usize),
}

/// How far a match has come.
#[derive(Clone, Copy)]
struct State {
    /// The places in the text and in the pattern.
    at: usize,
    item: usize,
    /// The captures that have begun, and a bit for each that has not ended.
    captures: usize,
    open: u32,
}

/// A repetition to which a match returns when the rest fails.
enum Choice {
    /// It gives back bytes, down to this place.
    Greedy(usize),
    /// It takes one more byte of the class that begins here in the pattern.
    Lazy(usize),
}

/// Matches one pattern against one text.
pub(super) struct Matcher<'m> {
    text: &'m [u8],
    pattern: &'m [u8],
    budget: &'m Budget,
    steps: usize,
    choices: SmallVec<(State, Choice), 8>,
    captures: SmallVec<Capture, 4>,
    /// The captures of the last match that have no closing parenthesis.
    unfinished: u32,
}

impl<'m> Matcher<'m> {
    /// In Lua 5.1 a zero byte ends a pattern.
    pub(super) fn new(text: &'m [u8], pattern: &'m [u8], budget: &'m Budget) -> Matcher<'m> {
        let pattern = &pattern[..memchr::memchr(0, pattern).unwrap_or(pattern.len())];
        let (choices, captures) = (SmallVec::new(), SmallVec::new());
        Matcher { text, pattern, budget, steps: pattern.len() / UNIT_STEPS, choices, captures, unfinished: 0 }
    }

    /// Takes a leading `^` off the pattern, and says whether there was one.
    pub(super) fn strip_anchor(&mut self) -> bool {
        self.pattern.strip_prefix(b"^").map(|rest| self.pattern = rest).is_some()
    }

    /// The first match that begins at one of `starts`.
    pub(super) fn find(&mut self, starts: Range<usize>) -> Result<Option<Range<usize>>, Failed> {
        for start in starts {
            if let Some(end) = self.match_at(start)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// How many captures the last match has.
    pub(super) fn captures(&self) -> usize {
        self.captures.len()
    }

    /// A capture of the last match, which is `whole`. A pattern without parentheses captures all of it.
    pub(super) fn capture(&self, index: usize, whole: &Range<usize>) -> Result<Capture, Failed> {
        match self.captures.get(index) {
            Some(_) if self.unfinished >> index & 1 == 1 => Err("unfinished capture".into()),
            Some(capture) => Ok(capture.clone()),
            None if index == 0 => Ok(Capture::Text(whole.clone())),
            None => Err("invalid capture index".into()),
        }
    }

    #[inline]
    fn count(&mut self, steps: usize) -> Result<(), Failed> {
        self.steps += steps;
        if self.steps >= STEPS_MAX {
            self.budget.spend((std::mem::take(&mut self.steps) / UNIT_STEPS) as u64)?;
        }
        Ok(())
    }

    fn match_at(&mut self, at: usize) -> Result<Option<usize>, Failed> {
        self.choices.clear();
        let mut state = State { at, item: 0, captures: 0, open: 0 };
        while state.item < self.pattern.len() {
            self.count(1)?;
            if !self.match_item(&mut state)? {
                let Some(earlier) = self.choose_again()? else { return Ok(None) };
                state = earlier;
            }
        }
        self.captures.truncate(state.captures);
        self.unfinished = state.open;
        Ok(Some(state.at))
    }

    /// Matches the next item of the pattern. False: it does not match.
    fn match_item(&mut self, state: &mut State) -> Result<bool, Failed> {
        let (text, pattern) = (self.text, self.pattern);
        let (item_len, taken) = match pattern[state.item..] {
            [b'(', b')', ..] => {
                (2, self.begin_capture(state, Capture::Position(state.at)).map(|()| Some(0))?)
            }
            [b'(', ..] => {
                self.begin_capture(state, Capture::Text(state.at..state.at))?;
                state.open |= 1 << (state.captures - 1);
                (1, Some(0))
            }
            [b')', ..] => {
                let last = state.open.checked_ilog2().ok_or("invalid pattern capture")?;
                state.open &= !(1 << last);
                if let Capture::Text(range) = &mut self.captures[last as usize] {
                    range.end = state.at;
                }
                (1, Some(0))
            }
            [b'$'] => (1, (state.at == text.len()).then_some(0)),
            [b'%', b'b', opening, closing, ..] => (4, self.balanced(state.at, opening, closing)?),
            [b'%', b'b', ..] => return Err("unbalanced pattern".into()),
            [b'%', b'f', b'[', ..] => {
                let set = self.class(state.item + 2)?;
                let before = state.at.checked_sub(1).map_or(0, |at| text[at]);
                let is_frontier = !is_in(set, before) && is_in(set, text.get(state.at).copied().unwrap_or(0));
                (2 + set.len(), is_frontier.then_some(0))
            }
            [b'%', b'f', ..] => return Err("missing '[' after '%f' in pattern".into()),
            [b'%', digit @ b'0'..=b'9', ..] => (2, self.repeated_capture(state, digit)?),
            _ => return self.match_class(state),
        };
        state.item += item_len;
        state.at += taken.unwrap_or(0);
        Ok(taken.is_some())
    }

    fn begin_capture(&mut self, state: &mut State, capture: Capture) -> Result<(), Failed> {
        if state.captures == CAPTURES_MAX {
            return Err("too many captures".into());
        }
        self.captures.truncate(state.captures);
        self.captures.push(capture);
        state.captures += 1;
        Ok(())
    }

    /// `%1`: the length of that capture, if the text repeats it here.
    fn repeated_capture(&mut self, state: &State, digit: u8) -> Result<Option<usize>, Failed> {
        let index = usize::from(digit.wrapping_sub(b'1'));
        if index >= state.captures || state.open >> index & 1 == 1 {
            return Err("invalid capture index".into());
        }
        let Capture::Text(range) = self.captures[index].clone() else { return Ok(None) };
        self.count(range.len() / UNIT_STEPS)?;
        Ok(self.text[state.at..].starts_with(&self.text[range.clone()]).then_some(range.len()))
    }

    /// `%b`: the length of the balanced text that begins at `start`.
    fn balanced(&mut self, start: usize, opening: u8, closing: u8) -> Result<Option<usize>, Failed> {
        let text = self.text;
        let Some(rest) = text[start..].strip_prefix(&[opening]) else { return Ok(None) };
        let mut depth = 1_usize;
        for (at, &byte) in rest.iter().enumerate() {
            self.count(1)?;
            if byte == closing {
                depth -= 1;
            } else if byte == opening {
                depth += 1;
            }
            if depth == 0 {
                return Ok(Some(at + 2));
            }
        }
        Ok(None)
    }

    /// Matches a class of bytes, with its repetition if it has one.
    fn match_class(&mut self, state: &mut State) -> Result<bool, Failed> {
        let (start, class) = (state.item, self.class(state.item)?);
        let repetition = self.pattern.get(start + class.len()).copied().filter(|byte| b"?*+-".contains(byte));
        state.item += class.len() + usize::from(repetition.is_some());
        let (least, most) = match repetition {
            Some(b'-') => return self.note_choice(*state, Choice::Lazy(start)).map(|()| true),
            Some(b'?') => (0, 1),
            Some(b'*') => (0, usize::MAX),
            Some(_) => (1, usize::MAX),
            None => (1, 1),
        };
        let from = state.at;
        while state.at - from < most && self.has_at(class, state.at)? {
            state.at += 1;
        }
        if state.at > from + least {
            self.note_choice(*state, Choice::Greedy(from + least))?;
        }
        Ok(state.at >= from + least)
    }

    #[inline]
    fn has_at(&mut self, class: &[u8], at: usize) -> Result<bool, Failed> {
        self.count(class.len())?;
        Ok(self.text.get(at).is_some_and(|byte| is_in(class, *byte)))
    }

    fn note_choice(&mut self, state: State, choice: Choice) -> Result<(), Failed> {
        if self.choices.len() == CHOICES_MAX {
            return Err("pattern too complex".into());
        }
        self.choices.push((state, choice));
        Ok(())
    }

    /// Goes back to the last repetition that can take another number of bytes.
    fn choose_again(&mut self) -> Result<Option<State>, Failed> {
        while let Some((mut state, choice)) = self.choices.pop() {
            match choice {
                Choice::Greedy(least) if state.at > least => state.at -= 1,
                Choice::Lazy(start) if self.has_at(&self.pattern[start..state.item - 1], state.at)? => {
                    state.at += 1
                }
                _ => continue,
            }
            self.choices.push((state, choice));
            return Ok(Some(state));
        }
        Ok(None)
    }

    /// The class that begins at a place of the pattern: a byte, `.`, `%a` or `[set]`.
    fn class(&mut self, start: usize) -> Result<&'m [u8], Failed> {
        let pattern = self.pattern;
        let rest = &pattern[start..];
        let len = match rest {
            [b'%'] => return Err("malformed pattern (ends with '%')".into()),
            [b'%', ..] => 2,
            [b'[', ..] => {
                // The first byte of a set may be `]`.
                let mut end = if rest.get(1) == Some(&b'^') { 2 } else { 1 };
                loop {
                    end +=
                        if *rest.get(end).ok_or("malformed pattern (missing ']')")? == b'%' { 2 } else { 1 };
                    if rest.get(end) == Some(&b']') {
                        break end + 1;
                    }
                }
            }
            _ => 1,
        };
        self.count(len)?;
        Ok(&rest[..len])
    }
}

/// Whether a byte belongs to a class.
#[inline]
fn is_in(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_named(*letter, byte),
        [b'[', b'^', set @ .., b']'] => !is_in_set(set, byte),
        [b'[', set @ .., b']'] => is_in_set(set, byte),
        _ => class == [byte],
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (has, rest) = match set {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_named(*letter, byte), rest),
            // A range has ended at the escape of this one, so Lua takes the set's closing bracket for the escaped byte.
            [b'%'] => return byte == b']',
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [single, rest @ ..] => (*single == byte, rest),
        };
        if has {
            return true;
        }
        set = rest;
    }
}

/// Whether a byte belongs to `%` and `letter`, in C's locale.
fn is_named(letter: u8, byte: u8) -> bool {
    let is = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is != letter.is_ascii_uppercase()
}
