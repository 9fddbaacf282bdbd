//! The types against plain models, with small pages and short hashes.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::*;
use crate::data::keyspace::Parts;
use crate::test_keys::TestKeys;

/// Words of many lengths, some with a long common beginning.
fn word(rng: &mut Rng) -> Vec<u8> {
    let number = rng.usize(..1500);
    format!("{}{number}", "w".repeat([0, 0, 0, 20, 30, 300][number % 6])).into_bytes()
}

/// The collection as it comes back from its key. Its extent must account for exactly its parts.
fn reopened<C: Collection>(keys: &TestKeys, collection: &C) -> C {
    let bytes = collection.encode();
    let extent = Extent::decode(&mut Pack(&bytes)).unwrap();
    assert_eq!(extent.bytes, keys.parts(extent.id, 0).map(|(_, part)| part.len() as u64 + 56).sum::<u64>());
    assert!(!collection.is_empty() || extent.bytes == 0);
    C::decode(&mut Pack(&bytes)).unwrap()
}

#[test]
fn a_list_is_a_vector() {
    let (mut rng, mut keys) = (Rng::with_seed(1), TestKeys::default());
    let (mut list, mut model) = (List::default(), Vec::new());
    for step in 0..6000 {
        let most = if step % 100 == 0 { 600 } else { 3 };
        let start = [0, model.len(), rng.usize(..=model.len())][rng.usize(..3)];
        let end = (start + rng.usize(..most * (1 + step / 3000))).min(model.len());
        let new: Vec<_> = (0..rng.usize(..most)).map(|_| word(&mut rng)).collect();
        match step % 20 {
            0 => {
                list.splice(&mut keys, start..end, &new);
                model.splice(start..end, new);
            }
            _ if rng.bool() => {
                let ranks = if start == model.len() { End::Back.ranks(new.len(), start) } else { start..end };
                list.remove(&mut keys, ranks.clone());
                model.drain(ranks);
            }
            _ if start == 0 => {
                list.push(&mut keys, End::Front, &new);
                model.splice(0..0, new.into_iter().rev());
            }
            _ => {
                list.push(&mut keys, End::Back, &new);
                model.extend(new);
            }
        }
        list = reopened(&keys, &list);
        let ranks = start.saturating_sub(20)..(start + 20).min(model.len());
        assert!(list.range(&keys, ranks.clone(), End::Back).eq(model[ranks].iter().rev()), "{step}");
        assert!(step % 50 > 0 || list.iter(&keys).eq(&model), "{step}");
    }
    list.remove(&mut keys, 0..model.len());
    assert!(reopened(&keys, &list).is_empty());
}

#[test]
fn a_hash_is_a_map_and_a_scan_finds_what_stays() {
    let (mut rng, mut keys) = (Rng::with_seed(2), TestKeys::default());
    let (mut hash, mut model) = (Hash::default(), BTreeMap::new());
    let (mut cursor, mut unseen) = (0, BTreeMap::new());
    for _ in 0..6000 {
        let (field, value) = (word(&mut rng), word(&mut rng));
        assert_eq!(hash.get(&keys, &field), model.get(&field).map(Vec::as_slice));
        if rng.u8(..3) > 0 {
            assert_eq!(hash.set(&mut keys, &field, &value), model.insert(field, value).is_none());
        } else {
            assert_eq!(hash.remove(&mut keys, &field), model.remove(&field).is_some());
            unseen.remove(&field);
        }
        hash = reopened(&keys, &hash);
        assert_eq!(hash.pick(&keys, rng.u64(..)).is_some(), !model.is_empty());
        let (next, found) = hash.scan(&keys, cursor, 5, crate::Dialect::Redis8);
        for (field, value) in found {
            assert_eq!(model[field], value);
            unseen.remove(field);
        }
        if next == 0 {
            assert_eq!((unseen.len(), hash.len(), hash.iter(&keys).count()), (0, model.len(), model.len()));
            unseen = model.clone();
        }
        cursor = next;
    }
}

#[test]
fn a_sorted_set_is_a_sorted_vector() {
    let (mut rng, mut keys) = (Rng::with_seed(3), TestKeys::default());
    let (mut set, mut model) = (SortedSet::default(), Vec::<(i8, Vec<u8>)>::new());
    for step in 0..5000 {
        let (member, score) = (word(&mut rng), rng.i8(-3..4));
        let old =
            model.iter().position(|(_, known)| *known == member).map(|at| f64::from(model.remove(at).0));
        assert_eq!(set.score(&keys, &member), old);
        if rng.u8(..4) > 0 {
            set.set(&mut keys, &member, old, score.into());
            let rank = model.binary_search(&(score, member.clone())).unwrap_err();
            assert_eq!(set.rank(&keys, score.into(), &member), rank);
            model.insert(rank, (score, member));
        } else {
            assert_eq!(set.remove(&mut keys, &member), old.is_some());
        }
        assert_eq!(set.rank_behind(&keys, score.into()), model.partition_point(|(known, _)| *known <= score));
        if step % 1000 == 999 {
            assert!(set.iter(&keys).eq(model.iter().map(|(score, member)| (&member[..], f64::from(*score)))));
            let ranks = rng.usize(..2)..model.len();
            set.remove_range(&mut keys, ranks.clone());
            model.drain(ranks);
        }
        set = reopened(&keys, &set);
    }
}

/// Parts that are not in memory read as absent.
#[test]
fn absent_parts_end_in_no_panic() {
    for seed in 0..100 {
        let (mut rng, mut keys) = (Rng::with_seed(seed), TestKeys::default());
        let mut set =
            SortedSet::build(&mut keys, (0..500).map(|number| (number.to_string(), f64::from(number % 7))));
        keys.parts.retain(|_, _| rng.u8(..5) > 0);
        for _ in 0..50 {
            let (member, start) = (word(&mut rng), rng.usize(..=set.len()));
            let old = set.score(&keys, &member);
            set.set(&mut keys, &member, old, rng.f64() * 7.0);
            set.remove_range(&mut keys, start..start + rng.usize(..30));
            assert!(set.range(&keys, 0..usize::MAX, End::Back).count() <= set.len());
        }
    }
}

#[test]
fn stored_forms_are_pinned() {
    let mut keys = TestKeys::default();
    let (mut hash, mut list, mut stream) = (Hash::default(), List::default(), Stream::default());
    hash.set(&mut keys, b"f", b"v");
    assert_eq!(hash.encode(), b"\0\x01\x04\x01f\x01v");
    list.push(&mut keys, End::Back, &["a", "bc"]);
    assert_eq!(list.encode(), b"\0\x02\0\x05\x01a\x02bc");
    assert_eq!(SortedSet::build(&mut keys, [("m", 1.0)]).encode(), b"\0\x01\0\x04\x03\xbf\xf8m");
    stream.add(&mut keys, StreamId { ms: 5, seq: 6 }, &["f", "v"]);
    stream.add_group(&mut keys, b"g", StreamId::MIN, None);
    let entries = b"\0\x01\0\x15\x14\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x06\x01f\x01v";
    assert_eq!(
        stream.encode(),
        [&entries[..], b"\x05\x06\0\0\x01\x01\x01\0\x0a\x09G\0g\0\0\x01\0\0\0"].concat()
    );
}

#[test]
fn single_pushes_and_pops_make_a_deque() {
    let (mut rng, mut keys, mut model) =
        (Rng::with_seed(5), TestKeys::default(), std::collections::VecDeque::new());
    for step in 0..20_000 {
        let (is_front, new) = (rng.bool(), String::from_utf8(word(&mut rng)).unwrap());
        let side = if is_front { 'l' } else { 'r' };
        if rng.u32(..10) < if step % 2000 < 900 { 6 } else { 4 } {
            assert_eq!(keys.run(&format!("{side}push k {new}")), format!(":{}\r\n", model.len() + 1));
            model.insert(if is_front { 0 } else { model.len() }, new);
        } else {
            let expected = if is_front { model.pop_front() } else { model.pop_back() };
            assert_eq!(keys.run(&format!("{side}pop k")).lines().nth(1), expected.as_deref(), "{step}");
        }
    }
}

#[test]
fn sets_of_any_sizes_filter_each_other_as_lookups_do() {
    let (mut rng, mut keys) = (Rng::with_seed(1), TestKeys::default());
    let sets = [0, 4, 60, 200, 900, 3000].map(|len| {
        let mut set = Set::default();
        (0..len).for_each(|_| _ = set.add(&mut keys, &word(&mut rng)));
        set
    });
    for _ in 0..100 {
        let [set, others @ ..] = [(); 3].map(|()| &sets[rng.usize(..sets.len())]);
        for (within, is_in) in [(Within::All, true), (Within::None, false)] {
            let is_kept = |member: &&[u8]| others.iter().all(|other| other.contains(&keys, member) == is_in);
            assert!(set.filter(&keys, within, others).eq(set.iter(&keys).filter(is_kept)));
        }
    }
}

#[test]
fn a_search_by_member_among_unequal_scores_probes_the_released_ranks() {
    let (mut rng, mut keys) = (Rng::with_seed(1), TestKeys::default());
    let scores = BTreeMap::from_iter((0..600).map(|_| (word(&mut rng), rng.f64())));
    let set = SortedSet::build(&mut keys, scores);
    let members = Vec::from_iter(set.iter(&keys).map(|(member, _)| member));
    for sought in &members {
        let (mut low, mut high) = (0, members.len());
        while low < high {
            let middle = low.midpoint(high);
            if members[middle] < *sought { low = middle + 1 } else { high = middle }
        }
        assert_eq!(set.rank_by_member(&keys, sought), low);
    }
}
