//! Lists, mostly as queues: the commands that are drawn, and what they do.

use std::collections::VecDeque;

use super::draw::Draw;
use super::model::{OK, array, integer, number, or_nil};

pub(super) type List = VecDeque<String>;

/// Pops about as much as it pushes, so that clients often have to wait.
pub(super) fn draw(draw: &mut Draw, key: &str, other: &str) -> String {
    match draw.rng.u8(..24) {
        0..6 => format!("RPUSH {key} {}", draw.some(Draw::fresh)),
        6 => format!("LPUSH {key} {}", draw.fresh()),
        7..9 => format!("LPOP {key}"),
        9 => format!("RPOP {key}"),
        10..14 => format!("BLPOP {key} {}", draw.wait()),
        14 => format!("BLPOP {key} {key}.missing {}", draw.wait()),
        15..18 => format!("BLMOVE {key} {other} LEFT RIGHT {}", draw.wait()),
        18 => format!("LMOVE {key} {other} LEFT RIGHT"),
        19 => format!("LREM {key} 0 {}", draw.used()),
        20 => format!("LINSERT {key} BEFORE {} {}", draw.used(), draw.fresh()),
        21 => format!("LTRIM {key} 0 {}", draw.rng.u8(..150)),
        22 => format!("LINDEX {key} {}", draw.rng.u8(..4)),
        _ => format!("LLEN {key}"),
    }
}

pub(super) fn apply(list: &mut List, words: &[&str]) -> String {
    let before = list.len();
    match *words {
        ["RPUSH", _, ref elements @ ..] => {
            list.extend(elements.iter().map(ToString::to_string));
            integer(list.len())
        }
        ["LPUSH", _, element] => {
            list.push_front(element.into());
            integer(list.len())
        }
        ["LPOP", _] => or_nil(list.pop_front()),
        ["RPOP", _] => or_nil(list.pop_back()),
        ["BLPOP", key, ..] => or_nil(list.pop_front().map(|element| array([key, &element]))),
        ["LREM", _, "0", element] => {
            list.retain(|other| other != element);
            integer(before - list.len())
        }
        ["LINSERT", ..] if list.is_empty() => integer(0),
        ["LINSERT", _, "BEFORE", pivot, element] => {
            let Some(at) = list.iter().position(|other| other == pivot) else { return integer(-1) };
            list.insert(at, element.into());
            integer(list.len())
        }
        ["LTRIM", _, "0", last] => {
            list.truncate(number::<usize>(last) + 1);
            OK.into()
        }
        ["LINDEX", _, at] => or_nil(list.get(number(at))),
        ["LLEN", _] => integer(before),
        ["LRANGE", _, "0", "-1"] => array(list.iter()),
        _ => panic!("the model lacks {words:?}"),
    }
}
