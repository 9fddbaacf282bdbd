//! A command's words as SLOWLOG and MONITOR show them.

use std::time::Duration;

use crate::base::args::is;
use crate::base::pack;
use crate::exec::carrying::Carrying;
use crate::front::session::Session;
use crate::front::table::find;

const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 128;

/// Appends a pack of the beginnings of the first words.
#[inline]
pub fn put_shortened(words: &[&[u8]], out: &mut Vec<u8>) {
    let kept = if words.len() > WORDS_MAX { WORDS_MAX - 1 } else { words.len() };
    for word in &words[..kept] {
        match word.split_at_checked(WORD_BYTES_MAX) {
            Some((start, rest)) if !rest.is_empty() => put_more(start, rest.len(), " more bytes)", out),
            _ => pack::put(out, word),
        }
    }
    if kept < words.len() {
        put_more(b"", words.len() - kept, " more arguments)", out);
    }
}

fn put_more(start: &[u8], count: usize, end: &str, out: &mut Vec<u8>) {
    let mut digits = [0; net::resp::INTEGER_BYTES_MAX];
    let count = net::resp::format_integer(count.try_into().unwrap_or(i64::MAX), &mut digits);
    let parts = [start, b"... (", count, end.as_bytes()];
    pack::put_number(out, parts.iter().map(|part| part.len() as u64).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// Hides the passwords that the command's row names.
pub(super) fn redact(mut words: &mut [&[u8]]) {
    while words.len() > 3 && is(words[0], "ringraft") && is(words[1], "in") {
        words = &mut words[3..];
    }
    let marks = words.first().and_then(|name| find(name)).map_or(&[][..], |row| row.secrets);
    let mut left = 0;
    for word in words {
        let more = marks.iter().find(|(mark, _)| is(word, mark)).map_or(0, |(_, count)| *count);
        if left > 0 {
            (*word, left) = (b"(redacted)", left - 1);
        }
        left = more.max(left);
    }
}

/// Appends the line that MONITOR has for a command.
pub fn monitor_line(at: Duration, of: &Session, words: &[&[u8]], out: &mut Vec<u8>) {
    line(at, of.db, &of.address, words.to_vec(), out);
}

/// Appends the lines for the commands that an answer [carries](Carrying::monitored).
pub fn script_lines(at: Duration, answer: &Carrying<'_>, out: &mut Vec<u8>) {
    answer.commands().for_each(|(db, words)| line(at, db, &"lua", words, out));
}

fn line(at: Duration, db: u8, sender: &dyn std::fmt::Display, mut words: Vec<&[u8]>, out: &mut Vec<u8>) {
    out.extend(format!("+{}.{:06} [{db} {sender}]", at.as_secs(), at.subsec_micros()).bytes());
    redact(&mut words);
    let mut room = crate::base::limits::ELEMENT_BYTES_MAX;
    for word in words {
        let (shown, rest) = word.split_at(word.len().min(room));
        room -= shown.len();
        out.extend_from_slice(b" \"");
        for byte in shown {
            match byte {
                b'\'' => out.push(*byte),
                7 => out.extend_from_slice(b"\\a"),
                8 => out.extend_from_slice(b"\\b"),
                _ => out.extend(byte.escape_ascii()),
            }
        }
        if !rest.is_empty() {
            out.extend(format!("... ({} more bytes)", rest.len()).bytes());
        }
        out.push(b'"');
    }
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_password_is_shown() {
        for line in [
            "AUTH secret",
            "HELLO 3 auth auth secret",
            "ACL SETUSER u on >secret",
            "CONFIG SET maxmemory 1 requirepass secret",
            "MIGRATE h 1 k 0 1 AUTH2 u secret",
            "RINGRAFT IN 1 AUTH u secret",
        ] {
            let mut words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            super::redact(&mut words);
            assert_eq!(words.last().unwrap(), b"(redacted)", "{line}");
        }
    }
}
