//! The arguments in COMMAND DOCS, from which redis-cli makes its hints.
//!
//! `arguments.txt` has a line for each command, with its syntax. An argument is `TOKEN` or
//! `[TOKEN=]name[:type]`, where a number is a key's specification. Its [`FLAGS`] follow, and then its parts in `( )` or
//! its choices in `{ }`.

use std::iter::Peekable;
use std::str::Split;

use net::resp::{Proto, reply};

use crate::base::answer::field;

const FLAGS: [(char, &str); 3] = [('?', "optional"), ('+', "multiple"), ('!', "multiple_token")];

type Words = Peekable<Split<'static, char>>;

/// Those of a command, if it has any.
pub(super) fn of(full_name: &str) -> Option<Words> {
    let line = include_str!("arguments.txt")
        .lines()
        .find_map(|line| line.strip_prefix(full_name)?.strip_prefix(' '))?;
    Some(line.split(' ').peekable())
}

/// Writes the arguments up to a closing bracket.
pub(super) fn write(words: &mut Words, proto: Proto, out: &mut Vec<u8>) {
    let (mut count, mut all) = (0, Vec::new());
    while let Some(word) = words.next().filter(|word| !matches!(*word, ")" | "}")) {
        write_one(word, words, proto, &mut all);
        count += 1;
    }
    reply::array_header(out, count);
    out.extend(all);
}

fn write_one(word: &str, words: &mut Words, proto: Proto, out: &mut Vec<u8>) {
    let (word, marks) = word.split_at(word.trim_end_matches(FLAGS.map(|(mark, _)| mark)).len());
    let (word, kind) = word.rsplit_once(':').unwrap_or((word, "string"));
    let (token, name, kind) = match word.rsplit_once('=') {
        Some((token, name)) => (Some(token), name.to_owned(), kind),
        None if word.starts_with(char::is_uppercase) => (Some(word), word.to_lowercase(), "pure-token"),
        None => (None, word.to_owned(), kind),
    };
    let nested = words
        .next_if(|next| matches!(*next, "(" | "{"))
        .map(|bracket| if bracket == "(" { "block" } else { "oneof" });
    let key = kind.parse::<i64>().ok();
    let optional = [key.is_some(), token.is_some(), !marks.is_empty(), nested.is_some()];
    reply::map_header(out, 2 + optional.into_iter().filter(|is_there| *is_there).count(), proto);
    reply::bulk(field(out, "name"), name.as_bytes());
    reply::bulk(field(out, "type"), nested.or(key.map(|_| "key")).unwrap_or(kind).as_bytes());
    key.into_iter().for_each(|key| reply::integer(field(out, "key_spec_index"), key));
    token.into_iter().for_each(|token| reply::bulk(field(out, "token"), token.as_bytes()));
    if !marks.is_empty() {
        reply::set_header(field(out, "flags"), marks.len(), proto);
        FLAGS.iter().filter(|(mark, _)| marks.contains(*mark)).for_each(|(_, flag)| reply::simple(out, flag));
    }
    if nested.is_some() {
        write(words, proto, field(out, "arguments"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_of_a_command_and_is_read_to_its_end() {
        for name in include_str!("arguments.txt").lines().filter_map(|line| line.split(' ').next()) {
            let args: Vec<&[u8]> = name.split('|').map(str::as_bytes).collect();
            assert_eq!(crate::front::table::find(args[0]).map(|row| row.called(&args).full_name), Some(name));
            let (mut words, mut out) = (of(name).unwrap(), Vec::new());
            write(&mut words, Proto::Resp3, &mut out);
            assert_eq!(
                (words.next(), crate::base::proto::split_whole(&out).unwrap().1),
                (None, &[][..]),
                "{name}"
            );
        }
    }
}
