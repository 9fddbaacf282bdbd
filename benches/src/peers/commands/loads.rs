//! The loads in `loads.txt`, their keys, and their requests.

use anyhow::{Context, bail};
use testkit::client::encode;

const LIMITER: &str =
    "local n=redis.call('incr',KEYS[1]) if n==1 then redis.call('expire',KEYS[1],60) end return n";
const GETTER: &str = "return redis.call('get',KEYS[1])";

/// The scripts of the loads: their names, their texts, and their flags as functions.
pub(super) const SCRIPTS: [(&str, &str, &str); 2] =
    [("limiter", LIMITER, ""), ("getter", GETTER, "'no-writes'")];

/// The size of a load's values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) name: &'static str,
    pub(super) keys: usize,
    pub(super) elements: usize,
    pub(super) string_bytes: usize,
}

pub(super) const SMALL: Size = Size { name: "small", keys: 4096, elements: 8, string_bytes: 64 };
pub(super) const LARGE: Size = Size { name: "large", keys: 16, elements: 4096, string_bytes: 90_000 };

/// The type of a load's keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    String,
    Counter,
    Hash,
    List,
    Set,
    SortedSet,
    Places,
    Sketch,
    Stream,
}

/// One line of the file, at one size. It has keys of its own.
#[derive(Clone, Copy)]
pub(super) struct Load {
    number: usize,
    pub(super) line: &'static str,
    pub(super) kind: Kind,
    pub(super) size: Size,
    uses_up_keys: bool,
}

/// All loads of a size.
pub(super) fn all(size: Size) -> anyhow::Result<Vec<Load>> {
    let (mut loads, mut kind) = (Vec::new(), None);
    for (number, line) in include_str!("loads.txt").lines().enumerate() {
        kind = Some(match line {
            _ if line.is_empty() || line.starts_with("//") || line.starts_with("without ") => continue,
            "[string]" => Kind::String,
            "[counter]" => Kind::Counter,
            "[hash]" => Kind::Hash,
            "[list]" => Kind::List,
            "[set]" => Kind::Set,
            "[sorted set]" => Kind::SortedSet,
            "[places]" => Kind::Places,
            "[sketch]" => Kind::Sketch,
            "[stream]" => Kind::Stream,
            _ if line.starts_with('[') => bail!("loads.txt has the unknown heading {line}"),
            _ => {
                let (kind, once) =
                    (kind.context("loads.txt begins without a heading")?, line.strip_prefix("once "));
                let load =
                    Load { number, line: once.unwrap_or(line), kind, size, uses_up_keys: once.is_some() };
                loads.extend((kind != Kind::Counter || size == SMALL).then_some(load));
                continue;
            }
        });
    }
    Ok(loads)
}

impl Load {
    pub(super) fn command(&self) -> &'static str {
        self.line.split(' ').next().unwrap_or_default()
    }

    /// The most requests that it sends. Half of the elements remain if each request removes one.
    pub(super) fn requests_max(&self) -> usize {
        self.size.keys * if self.uses_up_keys { 1 } else { self.size.elements / 2 }
    }

    pub(super) fn key(&self, key: usize) -> String {
        format!("key:{}:{}", self.number, key % self.size.keys)
    }

    /// The name of an element. Neighbouring keys have half of their names in common.
    fn member(&self, key: usize, element: usize) -> String {
        format!("member:{:06}", element + key % 2 * self.size.elements / 2)
    }

    pub(super) fn value(&self) -> String {
        let mut random = fastrand::Rng::with_seed(1);
        (0..self.size.string_bytes).map(|_| random.alphanumeric()).collect()
    }

    /// The encoded commands that make one key.
    pub(super) fn filling(&self, key: usize) -> Vec<Vec<u8>> {
        let (name, elements) = (self.key(key), 1..=self.size.elements);
        let with_each = |command: &str, words: fn(usize, String) -> String| {
            let all = Vec::from_iter(elements.clone().map(|n| words(n, self.member(key, n))));
            vec![format!("{command} {name} {}", all.join(" "))]
        };
        let lines = match self.kind {
            Kind::String => vec![format!("SET {name} {}", self.value())],
            Kind::Counter => vec![format!("SET {name} 0")],
            Kind::Hash => with_each("HSET", |n, member| format!("{member} {}", 1_000_000 + n)),
            Kind::List => with_each("RPUSH", |_, member| member),
            Kind::Set => with_each("SADD", |_, member| member),
            Kind::SortedSet => with_each("ZADD", |n, member| format!("{n} {member}")),
            Kind::Places => {
                with_each("GEOADD", |n, member| format!("13.{:02} 52.{:02} {member}", n % 64, n / 64))
            }
            Kind::Sketch => with_each("PFADD", |_, member| member),
            Kind::Stream => {
                (elements.clone().map(|n| format!("XADD {name} {n}-1 field {}", self.member(key, n))))
                    .chain(["busy", "idle"].map(|group| format!("XGROUP CREATE {name} {group} 0")))
                    .chain([format!("XREADGROUP GROUP busy worker STREAMS {name} >")])
                    .collect()
            }
        };
        lines.iter().map(|line| encode(&Vec::from_iter(line.split(' ').map(str::as_bytes)))).collect()
    }

    /// Its encoded request of a number. `constants` has the placeholders that are the same in all.
    pub(super) fn request(&self, number: usize, constants: &[(String, Vec<u8>)]) -> Vec<u8> {
        // An odd factor permutes the elements, whose number is a power of two.
        let (key, n) = (number % self.size.keys, 1 + number / self.size.keys * 1237 % self.size.elements);
        let fill = |word: &str| {
            let Some((before, (name, after))) =
                word.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
            else {
                return word.as_bytes().to_vec();
            };
            let text = match name {
                "key" => self.key(key),
                "other" => self.key(key + 1),
                "new" => self.key(key) + ":new",
                "n" => n.to_string(),
                "member" => self.member(key, n),
                "fresh" => format!("fresh:{n:06}"),
                _ => {
                    return constants
                        .iter()
                        .find(|(own, _)| own == name)
                        .expect("loads.txt has a known placeholder")
                        .1
                        .clone();
                }
            };
            [before, &text, after].concat().into_bytes()
        };
        let words = Vec::from_iter(self.line.split(' ').map(fill));
        encode(&Vec::from_iter(words.iter().map(Vec::as_slice)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_uses_no_element_twice() {
        for size in [SMALL, LARGE] {
            let load = all(size).unwrap().into_iter().find(|load| load.command() == "SREM").unwrap();
            let requests = (0..load.requests_max()).map(|number| load.request(number, &[]));
            assert_eq!(
                std::collections::HashSet::<_>::from_iter(requests).len(),
                size.keys * size.elements / 2
            );
        }
    }
}
