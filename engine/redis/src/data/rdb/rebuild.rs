//! Turns a value into commands of bounded size that write it, for `ringraft import` and `ringraft restore`.

use super::{Element, Encoder};
use crate::base::limits::VALUE_BYTES_MAX;

/// A command is sent before its elements exceed this size. A single element may be larger.
const PIECE_BYTES: usize = 128 << 10;
/// What an element counts for beside its bytes.
const ELEMENT_BYTES: usize = 32;

/// Makes the commands that replace one key. Each must be applied once, in order.
pub struct Rebuild<'k, F> {
    key: &'k [u8],
    send: F,
    has_begun: bool,
    /// The command that is being filled, and its arguments behind the key.
    name: &'static [u8],
    words: Vec<Vec<u8>>,
    /// The state and groups of a stream. They travel as payloads, because no stream command sets all of them.
    groups: Option<Encoder>,
    bytes: usize,
}

impl<'k, E, F: FnMut(&[&[u8]]) -> Result<(), E>> Rebuild<'k, F> {
    /// `send` gets each command, its name first.
    pub fn new(key: &'k [u8], send: F) -> Self {
        Rebuild { key, send, has_begun: false, name: b"", words: Vec::new(), groups: None, bytes: 0 }
    }

    /// Adds the next element.
    pub fn add(&mut self, element: Element<'_>) -> Result<(), E> {
        if let Element::String(text) = element
            && text.len() > VALUE_BYTES_MAX
        {
            let mut windows = text.chunks(PIECE_BYTES).zip((0..).step_by(PIECE_BYTES));
            return windows
                .try_for_each(|(bytes, offset)| self.add(Element::Window(bytes, offset, text.len())));
        }
        if !std::mem::replace(&mut self.has_begun, true) && !matches!(element, Element::String(_)) {
            (self.send)(&[b"DEL", self.key])?;
        }
        if self.bytes + element.bytes() > PIECE_BYTES {
            self.flush()?;
        }
        match element {
            Element::String(text) => return (self.send)(&[b"SET", self.key, text]),
            Element::Window(bytes, offset, len) => return self.window(bytes, offset, len),
            Element::Entry(id, words) => {
                let id = id.to_string();
                return (self.send)(&[&[b"XADD", self.key, id.as_bytes()], words].concat());
            }
            Element::Item(item) => self.push(b"RPUSH", &[item]),
            Element::Member(member) => self.push(b"SADD", &[member]),
            Element::Scored(member, score) => self.push(b"ZADD", &[format!("{score:e}").as_bytes(), member]),
            Element::Field(field, value, Some(at)) => {
                self.flush()?; // a small hash keeps the order of its fields
                let at = at.to_string();
                return (self.send)(&[
                    b"HSETEX",
                    self.key,
                    b"PXAT",
                    at.as_bytes(),
                    b"FIELDS",
                    b"1",
                    field,
                    value,
                ]);
            }
            Element::Field(field, value, None) => self.push(b"HSET", &[field, value]),
            Element::State(_) | Element::Group(..) | Element::Consumer(..) | Element::Pending(..) => {
                self.groups.get_or_insert_default().add(element);
            }
        }
        self.bytes += element.bytes() + ELEMENT_BYTES;
        Ok(())
    }

    /// Writes a window without the zeros around it. The string's last byte is written in any case, and gives it its length.
    fn window(&mut self, bytes: &[u8], offset: usize, len: usize) -> Result<(), E> {
        let mut needed = (0..bytes.len()).filter(|at| bytes[*at] != 0 || offset + at + 1 == len);
        let Some(first) = needed.next() else { return Ok(()) };
        let bytes = &bytes[first..=needed.next_back().unwrap_or(first)];
        (self.send)(&[b"SETRANGE", self.key, (offset + first).to_string().as_bytes(), bytes])
    }

    fn push(&mut self, name: &'static [u8], words: &[&[u8]]) {
        self.name = name;
        self.words.extend(words.iter().map(|word| word.to_vec()));
    }

    fn flush(&mut self) -> Result<(), E> {
        if std::mem::take(&mut self.bytes) == 0 {
            return Ok(());
        }
        if let Some(groups) = &mut self.groups {
            let payload = groups.payload();
            groups.forget_groups();
            return (self.send)(&[b"RESTORE", self.key, b"0", &payload, b"GROUPS"]);
        }
        let words = std::mem::take(&mut self.words);
        let command: Vec<&[u8]> =
            [self.name, self.key].into_iter().chain(words.iter().map(Vec::as_slice)).collect();
        (self.send)(&command)
    }

    /// Sends the rest. The deadline comes last, so that the key cannot expire between two pieces.
    pub fn finish(mut self, expires_ms: Option<u64>) -> Result<(), E> {
        self.flush()?;
        match expires_ms.filter(|_| self.has_begun) {
            Some(at) => (self.send)(&[b"PEXPIREAT", self.key, at.to_string().as_bytes()]),
            None => Ok(()),
        }
    }
}
