//! Sorted sets with whole scores: the commands that are drawn, and what they do.

use std::collections::BTreeMap;

use super::draw::Draw;
use super::model::{array, integer, number, or_nil};

pub(super) type SortedSet = BTreeMap<String, i64>;

pub(super) fn draw(draw: &mut Draw, key: &str) -> String {
    // Few scores, so that members often share one.
    let score = |draw: &mut Draw| draw.rng.i64(-9..10);
    match draw.rng.u8(..16) {
        0..4 => format!("ZADD {key} {}", draw.some(|draw| format!("{} {}", score(draw), draw.fresh()))),
        4 => format!("ZINCRBY {key} {} {}", score(draw), draw.used()),
        5 => format!("ZREM {key} {}", draw.some(Draw::used)),
        6 => format!("ZPOPMIN {key}"),
        7 => format!("ZPOPMAX {key}"),
        8..11 => format!("BZPOPMIN {key} {}", draw.wait()),
        11 => format!("ZREMRANGEBYSCORE {key} {} {}", score(draw), score(draw)),
        12 => format!("ZCOUNT {key} {} {}", score(draw), score(draw)),
        13 => format!("ZRANK {key} {}", draw.used()),
        14 => format!("ZSCORE {key} {}", draw.used()),
        _ => format!("ZCARD {key}"),
    }
}

fn ranked(set: &SortedSet) -> Vec<&String> {
    let mut members: Vec<(&String, &i64)> = set.iter().collect();
    members.sort_by_key(|(_, score)| **score);
    members.into_iter().map(|(member, _)| member).collect()
}

/// Removes the member of a rank; answers it and its score.
fn pop(set: &mut SortedSet, rank: usize) -> Option<String> {
    let member = (*ranked(set).get(rank)?).clone();
    Some(format!("{member} {}", set.remove(&member)?))
}

pub(super) fn apply(set: &mut SortedSet, words: &[&str]) -> String {
    let before = set.len();
    let scores = |min, max| number::<i64>(min)..=number(max);
    match *words {
        ["ZADD", _, ref pairs @ ..] => {
            set.extend(pairs.chunks(2).map(|pair| (pair[1].to_owned(), number::<i64>(pair[0]))));
            integer(set.len() - before)
        }
        ["ZINCRBY", _, by, member] => {
            let score = set.entry(member.into()).or_default();
            *score += number::<i64>(by);
            score.to_string()
        }
        ["ZREM", _, ref members @ ..] => {
            integer(members.iter().filter_map(|member| set.remove(*member)).count())
        }
        ["ZPOPMIN", _] => array(pop(set, 0)),
        ["ZPOPMAX", _] => array(pop(set, before.saturating_sub(1))),
        ["BZPOPMIN", key, _] => or_nil(pop(set, 0).map(|popped| array([key, &popped]))),
        ["ZREMRANGEBYSCORE", _, min, max] => {
            set.retain(|_, score| !scores(min, max).contains(score));
            integer(before - set.len())
        }
        ["ZCOUNT", _, min, max] => {
            integer(set.values().filter(|score| scores(min, max).contains(score)).count())
        }
        ["ZRANK", _, member] => or_nil(ranked(set).iter().position(|other| *other == member).map(integer)),
        ["ZSCORE", _, member] => or_nil(set.get(member)),
        ["ZCARD", _] => integer(before),
        ["ZRANGE", _, "0", "-1", "WITHSCORES"] => {
            array(ranked(set).into_iter().map(|member| format!("{member} {}", set[member])))
        }
        _ => panic!("the model lacks {words:?}"),
    }
}
