//! Hashes: the commands that are drawn, and what they do.

use std::collections::BTreeMap;

use super::draw::Draw;
use super::model::{array, integer, number, or_nil};

pub(super) type Hash = BTreeMap<String, String>;

pub(super) fn draw(draw: &mut Draw, key: &str) -> String {
    match draw.rng.u8(..12) {
        0..3 => format!("HSET {key} {}", draw.some(|draw| format!("{} {}", draw.fresh(), draw.used()))),
        3 => format!("HSET {key} {} {}", draw.used(), draw.fresh()),
        4 => format!("HSETNX {key} {} {}", draw.used(), draw.fresh()),
        5 => format!("HINCRBY {key} count {}", draw.rng.u8(1..)),
        6..9 => format!("HDEL {key} {}", draw.some(Draw::used)),
        9 => format!("HLEN {key}"),
        _ => format!("HGET {key} {}", draw.used()),
    }
}

pub(super) fn apply(hash: &mut Hash, words: &[&str]) -> String {
    match *words {
        ["HSETNX", _, field, _] if hash.contains_key(field) => integer(0),
        ["HSET" | "HSETNX", _, ref pairs @ ..] => integer(
            pairs.chunks(2).filter(|pair| hash.insert(pair[0].into(), pair[1].into()).is_none()).count(),
        ),
        ["HINCRBY", _, field, by] => {
            let sum = hash.get(field).map_or(0, |value| number::<i64>(value)) + number::<i64>(by);
            hash.insert(field.into(), sum.to_string());
            integer(sum)
        }
        ["HDEL", _, ref fields @ ..] => {
            integer(fields.iter().filter_map(|field| hash.remove(*field)).count())
        }
        ["HLEN", _] => integer(hash.len()),
        ["HGET", _, field] => or_nil(hash.get(field)),
        ["HGETALL", _] => array(hash.iter().flat_map(|(field, value)| [field, value])),
        _ => panic!("the model lacks {words:?}"),
    }
}
