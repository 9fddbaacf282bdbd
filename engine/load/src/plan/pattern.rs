//! The placeholders of a command, and the two ways to fill them in.

use super::encode;
use super::keys::DIGITS;
use super::source::Operation;
use super::values::RandomValues;
use std::io::Write as _;
use std::ops::{Range, RangeInclusive};
use tool::connection::resp;

/// The beginning of `__rand_int_MIN_MAX__`.
const INTEGER: &str = "__rand_int_";

/// The placeholders without arguments.
const PLAIN: [(&str, Piece); 3] = [
    ("__key__", Piece::Number(Number::Key)),
    ("__rand_int__", Piece::Number(Number::Random)),
    ("__data__", Piece::Data),
];

/// A placeholder for the twelve digits of a key's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Number {
    /// The operation's key.
    Key,
    /// Any key.
    Random,
}

impl Number {
    fn draw(self, operation: &Operation, keys: &Range<u64>, rng: &mut fastrand::Rng) -> u64 {
        match self {
            Number::Key => keys.start + operation.key,
            Number::Random => rng.u64(keys.clone()),
        }
    }
}

/// A part of a word.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Piece {
    Text(Vec<u8>),
    Number(Number),
    /// An integer without leading zeros.
    Integer(RangeInclusive<i64>),
    Data,
}

/// Splits a word into text and placeholders.
pub(super) fn pieces(mut word: &str) -> Result<Vec<Piece>, String> {
    let (mut pieces, mut at) = (Vec::new(), 0);
    while let Some(further) = word[at..].find("__") {
        at += further;
        match placeholder(&word[at..])? {
            Some((piece, rest)) => {
                pieces.extend([Piece::Text(word[..at].into()), piece]);
                (word, at) = (rest, 0);
            }
            None => at += 1,
        }
    }
    pieces.push(Piece::Text(word.into()));
    Ok(pieces)
}

/// The placeholder with which `text` begins, and the text after it.
fn placeholder(text: &str) -> Result<Option<(Piece, &str)>, String> {
    let found = PLAIN.into_iter().find_map(|(name, piece)| Some((piece, text.strip_prefix(name)?)));
    let (None, Some(bounds)) = (&found, text.strip_prefix(INTEGER)) else { return Ok(found) };
    let integer = bounds.split_once("__").and_then(|(bounds, rest)| {
        let (min, max) = bounds.split_once('_')?;
        let range = min.parse::<i64>().ok()?..=max.parse().ok()?;
        (!range.is_empty()).then_some((Piece::Integer(range), rest))
    });
    integer.map(Some).ok_or_else(|| {
        format!("{text} needs the smallest integer and then the largest, as in {INTEGER}60_3600__")
    })
}

/// The parts of a text that have the form `__word__` and are no placeholders.
pub(crate) fn unknown(text: &str) -> Vec<&str> {
    let (mut found, mut rest) = (Vec::new(), text);
    while let Some(at) = rest.find("__") {
        rest = &rest[at..];
        let word = rest[2..].split_once("__").map(|(word, _)| word).filter(|word| {
            word.starts_with(|first: char| first.is_ascii_alphabetic())
                && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
        });
        let (skipped, after) = rest.split_at(word.map_or(1, |word| word.len() + 4));
        found.extend(word.filter(|_| placeholder(rest).is_ok_and(|known| known.is_none())).map(|_| skipped));
        rest = after;
    }
    found
}

/// Whether an [unknown] word is meant as a placeholder: one of ours in another case, or of another tool.
pub(super) fn is_misspelt(word: &str) -> bool {
    let word = word.to_ascii_lowercase();
    word.starts_with("__rand") || PLAIN.iter().any(|(name, _)| *name == word)
}

/// What `__data__` becomes.
#[derive(Debug, Clone)]
pub(super) enum Data {
    Same(Vec<u8>),
    Random(RandomValues),
}

/// A command that is ready to be filled in.
#[derive(Debug, Clone)]
pub(super) enum Pattern {
    Fixed(Fixed),
    Varying(Varying),
}

impl Pattern {
    /// The pattern of `words`, of which number `key_word` is the first key.
    pub(super) fn new(words: &[Vec<Piece>], key_word: usize, data: &Data) -> Pattern {
        let varying = || Pattern::Varying(Varying { words: words.to_vec(), key_word, data: data.clone() });
        Fixed::new(words, key_word, data).map_or_else(varying, Pattern::Fixed)
    }

    /// Appends the command's first key.
    pub(super) fn key(&self, operation: &Operation, keys: &Range<u64>, out: &mut Vec<u8>) {
        match self {
            Pattern::Fixed(fixed) => fixed.fill(fixed.key.clone(), operation, keys, out),
            Pattern::Varying(varying) => varying.fill(varying.key_word, operation, keys, out),
        }
    }

    /// Appends the command.
    pub(super) fn encode(&self, operation: &Operation, keys: &Range<u64>, out: &mut Vec<u8>) {
        match self {
            Pattern::Fixed(fixed) => fixed.fill(0..fixed.bytes.len(), operation, keys, out),
            Pattern::Varying(varying) => varying.encode(operation, keys, out),
        }
    }
}

/// A command that is encoded once, since only digits of a fixed width change per request.
#[derive(Debug, Clone)]
pub(super) struct Fixed {
    bytes: Vec<u8>,
    /// The offset of each number.
    numbers: Vec<(usize, Number)>,
    /// The byte range of the first key.
    key: Range<usize>,
}

impl Fixed {
    /// None: more than such digits changes.
    fn new(words: &[Vec<Piece>], key_word: usize, data: &Data) -> Option<Fixed> {
        let mut fixed = Fixed { bytes: Vec::new(), numbers: Vec::new(), key: 0..0 };
        resp::header(&mut fixed.bytes, b'*', words.len());
        for (position, word) in words.iter().enumerate() {
            let place = fixed.push(word, data)?;
            if position == key_word {
                fixed.key = place;
            }
        }
        Some(fixed)
    }

    /// Appends a word, and returns its byte range.
    fn push(&mut self, word: &[Piece], data: &Data) -> Option<Range<usize>> {
        let (mut bytes, mut numbers) = (Vec::new(), Vec::new());
        for piece in word {
            match (piece, data) {
                (Piece::Text(text), _) | (Piece::Data, Data::Same(text)) => bytes.extend_from_slice(text),
                (Piece::Number(number), _) => {
                    numbers.push((bytes.len(), *number));
                    bytes.extend_from_slice(&[b'0'; DIGITS]);
                }
                (Piece::Integer(_), _) | (Piece::Data, Data::Random(_)) => return None,
            }
        }
        resp::header(&mut self.bytes, b'$', bytes.len());
        let start = self.bytes.len();
        self.numbers.extend(numbers.into_iter().map(|(at, number)| (start + at, number)));
        self.bytes.extend_from_slice(&bytes);
        self.bytes.extend_from_slice(b"\r\n");
        Some(start..start + bytes.len())
    }

    /// Appends `part` of the command to `out`, with the operation's numbers out of `keys`.
    fn fill(&self, part: Range<usize>, operation: &Operation, keys: &Range<u64>, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.bytes[part.clone()]);
        let mut rng = fastrand::Rng::with_seed(operation.stage.choice);
        for (at, number) in &self.numbers {
            let number = number.draw(operation, keys, &mut rng);
            if part.contains(at) {
                encode::digits_over_zeros(&mut out[start + at - part.start..][..DIGITS], number);
            }
        }
    }
}

/// A command that is encoded for each request, since the lengths of its words change.
#[derive(Debug, Clone)]
pub(super) struct Varying {
    words: Vec<Vec<Piece>>,
    key_word: usize,
    data: Data,
}

impl Varying {
    fn encode(&self, operation: &Operation, keys: &Range<u64>, out: &mut Vec<u8>) {
        resp::header(out, b'*', self.words.len());
        for position in 0..self.words.len() {
            let start = out.len();
            self.fill(position, operation, keys, out);
            // The header is written behind its word and moved to the front, as it needs the word's length.
            let length = out.len() - start;
            resp::header(out, b'$', length);
            out[start..].rotate_left(length);
            out.extend_from_slice(b"\r\n");
        }
    }

    /// Appends a word. Each word has a seed of its own, so that the key can be filled in alone.
    fn fill(&self, position: usize, operation: &Operation, keys: &Range<u64>, out: &mut Vec<u8>) {
        let seed = operation.stage.choice ^ (position as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut rng = fastrand::Rng::with_seed(seed);
        for piece in self.words.get(position).into_iter().flatten() {
            match (piece, &self.data) {
                (Piece::Text(text), _) | (Piece::Data, Data::Same(text)) => out.extend_from_slice(text),
                (Piece::Data, Data::Random(values)) => values.append(out, &mut rng),
                (Piece::Number(number), _) => {
                    let mut digits = [b'0'; DIGITS];
                    encode::digits_over_zeros(&mut digits, number.draw(operation, keys, &mut rng));
                    out.extend_from_slice(&digits);
                }
                (Piece::Integer(range), _) => {
                    write!(out, "{}", rng.i64(range.clone())).expect("a Vec takes any bytes")
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::source::Class;
    use super::*;
    use tool::connection::resp::Reply;

    #[test]
    fn words_that_only_look_like_placeholders_are_found() {
        let text = "SET a___key____id__ __rand_int_-1_5__ __keyspace@0__ __é__ __index __Data__ ____";
        assert_eq!(unknown(text), ["__id__", "__Data__"]);
    }

    #[test]
    fn the_routed_key_is_the_key_that_is_sent() {
        for (last, is_fixed) in [("_-7__", true), ("___rand_int_-7_-7____", false)] {
            let words = ["X", "__rand_int__", "h:__key__:__rand_int__", "<__data__>", last];
            let pattern =
                Pattern::new(&words.map(|word| pieces(word).unwrap()), 2, &Data::Same(b"abc".into()));
            assert_eq!(matches!(pattern, Pattern::Fixed(_)), is_fixed);
            let (operation, keys) = (Operation::new(Class::Read, 42, 0), 500..1_000_000);
            let (mut key, mut out) = (Vec::new(), Vec::new());
            pattern.key(&operation, &keys, &mut key);
            pattern.encode(&operation, &keys, &mut out);
            let Ok(Some((Reply::Array(words), _))) = resp::decode(&out) else { panic!("a command") };
            let words: Vec<Reply<'_>> = words.collect();
            assert_eq!(words[2..], [Reply::Bulk(&key), Reply::Bulk(b"<abc>"), Reply::Bulk(b"_-7__")]);
            let random = key.strip_prefix(b"h:000000000542:").unwrap();
            assert_ne!(words[1], Reply::Bulk(random), "each placeholder has a number of its own");
        }
    }
}
