use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use super::*;

type Stored = BTreeMap<Vec<u8>, Vec<u8>>;

fn draw_key(random: &mut fastrand::Rng) -> Vec<u8> {
    let byte = [0, 1, 7, 255][random.usize(..4)];
    [vec![byte; random.usize(..6)], vec![random.u8(..3)]].concat()
}

fn draw_end(random: &mut fastrand::Rng) -> Bound<Vec<u8>> {
    match random.u8(..9) {
        0 => Bound::Unbounded,
        1..5 => Bound::Included(draw_key(random)),
        _ => Bound::Excluded(draw_key(random)),
    }
}

#[test]
fn a_transaction_is_a_map_that_neither_shows_nor_changes_the_keys_of_the_engine() {
    let random = &mut fastrand::Rng::with_seed(1);
    let of_engine = Stored::from([(Vec::new(), vec![1]), (reserved::Reserved::History.key(1, b""), vec![2])]);
    let (mut stored, mut model) = (of_engine.clone(), Stored::new());
    for _ in 0..500 {
        let cursors = Cursors::new(&stored);
        let mut tx = Tx::new(&cursors, 1, 0);
        for step in 0..random.u8(..60) {
            let (key, range) = (draw_key(random), (draw_end(random), draw_end(random)));
            let mut expected: Vec<_> = model
                .iter()
                .filter(|(key, _)| range.contains(*key))
                .map(|(key, value)| Ok((&key[..], &value[..])))
                .collect();
            assert_eq!(tx.range(range.clone()).collect::<Vec<_>>(), expected);
            expected.reverse();
            assert_eq!(tx.range_back(range.clone()).collect::<Vec<_>>(), expected);
            assert_eq!(tx.get(&key), Ok(model.get(&key).map(Vec::as_slice)));
            if random.u8(..10) == 0 {
                model.retain(|key, _| !range.contains(key));
                tx.delete_range(range).unwrap();
            } else if random.u8(..4) == 0 {
                model.remove(&key);
                tx.delete(key);
            } else {
                model.insert(key.clone(), vec![step]);
                tx.put(key, [step]);
            }
        }
        let writes = tx.writes;
        drop(cursors);
        writes.commit(&mut stored);
        assert_eq!(stored, model.clone().into_iter().chain(of_engine.clone()).collect());
    }
}

#[test]
fn a_machine_may_write_while_a_finished_iterator_is_in_scope() {
    let stored = Stored::from([(b"a".to_vec(), Vec::new())]);
    let cursors = Cursors::new(&stored);
    let mut tx = Tx::new(&cursors, 1, 0);
    if let Some(first) = tx.range(..).next() {
        let key = first.unwrap().0.to_vec();
        tx.delete(key);
    }
    assert_eq!(tx.get("a"), Ok(None));
}

#[test]
fn typed_keys_sort_as_their_values_do() {
    let random = &mut fastrand::Rng::with_seed(2);
    let mut draw = || (draw_key(random)[1..].to_vec(), random.i16(-300..300), random.bool(), random.u64(..));
    for _ in 0..10_000 {
        let (one, other) = (draw(), draw());
        assert_eq!(one.to_key().cmp(&other.to_key()), one.cmp(&other));
        assert_eq!(Key::from_key(&one.to_key()), Some(one));
    }
    assert_eq!(("a\0".to_owned(), -1_i8, 2_u16).to_key(), b"a\x01\x01\0\x7f\0\x02");
}

#[test]
fn a_table_has_only_its_own_rows() {
    const ONE: Table<(String, i64), bool> = Table::new("t");
    const OTHER: Table<(String, i64), bool> = Table::new("tt");
    let stored = Stored::new();
    let cursors = Cursors::new(&stored);
    let tx = &mut Tx::new(&cursors, 1, 0);
    for (table, name, number) in [(ONE, "a", 2), (ONE, "a", -1), (ONE, "ab", 0), (OTHER, "a", 7)] {
        table.put(tx, &(name.to_owned(), number), &true);
    }
    let numbers = |rows: Rows<'_, (String, i64), bool>| rows.map(|row| row.unwrap().0.1).collect::<Vec<_>>();
    assert_eq!(numbers(ONE.range_back(tx, ..)), [0, 2, -1]);
    assert_eq!(numbers(ONE.prefix(tx, &("a".to_owned(),))), [-1, 2]);
    assert_eq!(numbers(ONE.range(tx, ("a".to_owned(), 2)..)), [2, 0]);
    assert!(ONE.decode_key(&OTHER.encode_key(&(String::new(), 0))).is_err());
}
