//! Sets: the commands that are drawn, and what they do.

use std::collections::BTreeSet;

use super::draw::Draw;
use super::model::{array, integer};

pub(super) type Set = BTreeSet<String>;

pub(super) fn draw(draw: &mut Draw, key: &str, other: &str) -> String {
    match draw.rng.u8(..12) {
        0..3 => format!("SADD {key} {}", draw.some(Draw::fresh)),
        3 => format!("SADD {key} {}", draw.used()),
        4..7 => format!("SREM {key} {}", draw.some(Draw::used)),
        7..9 => format!("SMOVE {key} {other} {}", draw.used()),
        9 => format!("SCARD {key}"),
        _ => format!("SISMEMBER {key} {}", draw.used()),
    }
}

pub(super) fn apply(set: &mut Set, words: &[&str]) -> String {
    match *words {
        ["SADD", _, ref members @ ..] => {
            integer(members.iter().filter(|member| set.insert((**member).into())).count())
        }
        ["SREM", _, ref members @ ..] => {
            integer(members.iter().filter(|member| set.remove(**member)).count())
        }
        ["SCARD", _] => integer(set.len()),
        ["SISMEMBER", _, member] => integer(u8::from(set.contains(member))),
        ["SMEMBERS", _] => array(set.iter()),
        _ => panic!("the model lacks {words:?}"),
    }
}
