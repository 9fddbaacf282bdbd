use super::*;
use crate::entry::command::List;
use proptest::prelude::*;

/// Owned arguments from which every kind of command is made.
fn commands<'a>(a: &'a [u8], b: &'a [u8], list: &'a [&'a [u8]], n: u64, flag: bool) -> Vec<Command<'a>> {
    let condition = [Condition::Always, Condition::Absent, Condition::Present][(n % 3) as usize];
    let small = u32::try_from(n & 0xffff_ffff).unwrap();
    let slot = u16::try_from(n & 0xffff).unwrap();
    let even = &list[..list.len() / 2 * 2];
    let optional = flag.then_some(b);
    vec![
        Command::Set { key: a, value: b, condition, get: flag },
        Command::SetNx { key: a, value: b },
        Command::GetDel { key: a },
        Command::MSet { pairs: List::slice(even) },
        Command::Del { keys: List::slice(list) },
        Command::Append { key: a, value: b },
        Command::SetRange { key: a, offset: n, value: b },
        Command::IncrBy { key: a, by: n.cast_signed() },
        Command::Flush,
        Command::Get { key: a },
        Command::MGet { keys: List::slice(list) },
        Command::Exists { keys: List::slice(list) },
        Command::Type { key: a },
        Command::StrLen { key: a },
        Command::GetRange { key: a, start: n.cast_signed(), end: -1 },
        Command::Scan { cursor: n, then: n / 2, count: small, pattern: Some(a), kind: optional },
        Command::Scan { cursor: n, then: 0, count: small, pattern: None, kind: optional },
        Command::Keys { pattern: a },
        Command::RandomKey { seed: n },
        Command::DbSize,
        Command::SlotLen { slot },
        Command::SlotKeys { slot, count: small },
        Command::Time { ms: n },
        Command::Expire { ms: n, range: Position::from_cursor(n / 2)..Position::from_cursor(!n) },
        Command::Shift { ms: n, ahead_ms: n / 2 },
        Command::Call(Call { time_ms: n, writes: true, db: 15, number: slot, args: List::slice(list) }),
        Command::Call(Call { time_ms: n, writes: false, db: 0, number: 4, args: List::slice(list) }),
        Command::Stage(Stage {
            time_ms: n,
            id: 0,
            action: if flag { StageAction::Open } else { StageAction::Close },
        }),
        Command::Stage(Stage { time_ms: n, id: n / 2, action: StageAction::Add(small as usize, a) }),
        Command::Stage(Stage { time_ms: n, id: n / 2, action: StageAction::Apply(a) }),
        Command::Answer { reply: a },
        Command::Watch { token: n, db: 15, keys: List::slice(list) },
        Command::WatchMore { previous: n / 2, token: n, db: 1, keys: List::slice(list) },
        Command::Unwatch { token: n },
    ]
}

proptest! {
    #[test]
    fn every_command_comes_back_as_it_was(
        a: Vec<u8>, b: Vec<u8>, list: Vec<Vec<u8>>, n: u64, flag: bool,
    ) {
        let list: Vec<&[u8]> = list.iter().map(Vec::as_slice).collect();
        for command in commands(&a, &b, &list, n, flag) {
            let mut bytes = vec![0xee; command.encoded_bytes()];
            command.encode(&mut bytes);
            prop_assert_eq!(&bytes, &command.to_vec());
            let decoded = Command::decode(&bytes).unwrap();
            prop_assert_eq!(&decoded, &command);
            prop_assert_eq!(decoded.is_write(), bytes[0] < 64);
            prop_assert_eq!(decoded.to_vec(), bytes);
        }
    }

    #[test]
    fn cut_and_extended_commands_are_refused(a: Vec<u8>, b: Vec<u8>, n: u64) {
        let list: [&[u8]; 3] = [&a, &b, b"c"];
        for command in commands(&a, &b, &list, n, true) {
            let mut bytes = command.to_vec();
            for cut in 0..bytes.len() {
                prop_assert!(Command::decode(&bytes[..cut]).is_err(), "{:?} cut at {}", command, cut);
            }
            bytes.push(0);
            let end = bytes.len() - 1;
            prop_assert_eq!(Command::decode(&bytes), Err(DecodeError::Malformed { offset: end }));
        }
    }

    #[test]
    fn a_command_names_the_keys_it_looks_at(a: Vec<u8>, b: Vec<u8>, n: u64) {
        let list: [&[u8]; 4] = [&a, &b, b"c", b"d"];
        for command in commands(&a, &b, &list, n, true) {
            let keys: Vec<&[u8]> = match &command {
                Command::MSet { .. } => vec![&a, b"c"],
                Command::Del { keys } | Command::MGet { keys } | Command::Exists { keys } => keys.iter().collect(),
                Command::Watch { keys, .. } | Command::WatchMore { keys, .. } => keys.iter().collect(),
                Command::Unwatch { .. } | Command::Expire { .. } | Command::Shift { .. } | Command::Stage(_) => vec![],
                Command::Call(call) if call.number == 4 => vec![&a],
                Command::Call(_) | Command::Time { .. } | Command::Answer { .. } => continue,
                Command::Flush | Command::Scan { .. } | Command::Keys { .. } | Command::RandomKey { .. } => vec![],
                Command::DbSize | Command::SlotLen { .. } | Command::SlotKeys { .. } => vec![],
                _ => vec![&a],
            };
            let mut named = Vec::new();
            command.for_each_key(|_, key| named.push(key));
            let bytes = command.to_vec();
            if !matches!(command, Command::Watch { .. } | Command::WatchMore { .. }) {
                prop_assert_eq!(first_key(&bytes).map(|first| first.key), keys.first().copied(), "{:?}", command);
            }
            prop_assert_eq!(named, keys, "{:?}", command);
        }
    }

    #[test]
    fn any_bytes_decode_or_are_refused(bytes: Vec<u8>) {
        prop_assert!(first_key(&bytes).is_none_or(|first| first.db < DATABASES));
        if let Ok(command) = Command::decode(&bytes) {
            prop_assert_eq!(command.to_vec(), bytes, "one form per command");
        }
    }
}

#[test]
fn long_strings_survive_encoding() {
    for len in [0, 127, 128, 16_383, 16_384, 3_000_000] {
        let value = vec![7; len];
        let command = Command::Append { key: b"k", value: &value };
        assert_eq!(Command::decode(&command.to_vec()), Ok(command));
    }
}

#[test]
fn picked_arguments_encode_like_a_slice_of_them() {
    let args: [&[u8]; 4] = [b"del", b"a", b"b", b"c"];
    let picked = Command::Del { keys: List::picked(&args, [3, 1].into()) };
    let plain: [&[u8]; 2] = [b"c", b"a"];
    assert_eq!(picked, Command::Del { keys: List::slice(&plain) });
    assert_eq!(Command::decode(&picked.to_vec()), Ok(picked));
}

#[test]
fn the_form_of_commands_is_pinned() {
    let set = Command::Set { key: b"foo", value: b"ba", condition: Condition::Present, get: true };
    assert_eq!(set.to_vec(), b"\x01\x06\x03foo\x02ba");
    assert_eq!(Command::IncrBy { key: b"n", by: -2 }.to_vec(), b"\x08\x01n\xfe\xff\xff\xff\xff\xff\xff\xff");
    let pair: [&[u8]; 2] = [b"a", b""];
    assert_eq!(Command::MSet { pairs: List::slice(&pair) }.to_vec(), b"\x04\x02\x01a\x00");
    assert_eq!(
        Command::SetRange { key: b"k", offset: 1, value: b"v" }.to_vec(),
        b"\x07\x01k\x01v\x01\0\0\0\0\0\0\0"
    );
    assert_eq!(Command::Flush.to_vec(), b"\x09");
    assert_eq!(Command::Time { ms: 258 }.to_vec(), b"\x0a\x02\x01\0\0\0\0\0\0");
    let expire = Command::Expire { ms: 258, range: Position::from_cursor(3)..Position::from_cursor(4) };
    assert_eq!(expire.to_vec(), b"\x16\x02\x01\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0");
    let shift = Command::Shift { ms: 258, ahead_ms: 3 };
    assert_eq!(shift.to_vec(), b"\x10\x02\x01\0\0\0\0\0\0\x03\0\0\0\0\0\0\0");
    let add = Command::Stage(Stage { time_ms: 1, id: 2, action: StageAction::Add(3, b"p") });
    assert_eq!(add.to_vec(), b"\x12\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\x03\0\0\0\0\0\0\0\x01p");
    let call = |writes| Call { time_ms: 0, writes, db: 3, number: 258, args: List::slice(&pair) };
    assert_eq!(Command::Call(call(true)).to_vec(), b"\x0b\0\0\0\0\0\0\0\0\x03\x02\x01\x02\x01a\0");
    assert_eq!(Command::Call(call(false)).to_vec(), b"\x4c\0\0\0\0\0\0\0\0\x03\x02\x01\x02\x01a\0");
    let mut batch = encode_batch([call(true), call(true)].into_iter());
    assert_eq!(batch[..10], *b"\x0c\0\0\0\0\0\0\0\0\x02");
    assert!(stamp(&mut batch, 7) && !stamp(&mut Command::Flush.to_vec(), 7));
    let Ok(Command::Batch(batch)) = Command::decode(&batch) else { panic!("it is one") };
    assert_eq!((batch.time_ms, batch.calls().collect::<Vec<_>>()), (7, vec![call(true), call(true)]));
}

#[test]
fn unknown_operations_and_flags_are_told_from_damage() {
    assert_eq!(Command::decode(b"\x1a"), Err(DecodeError::Unknown(26)));
    assert_eq!(Command::decode(b"\xff123"), Err(DecodeError::Unknown(255)));
    assert_eq!(Command::decode(b""), Err(DecodeError::Malformed { offset: 0 }));
    assert_eq!(Command::decode(b"\x01\x03\x01a\x01b"), Err(DecodeError::Malformed { offset: 1 }));
    assert_eq!(Command::decode(b"\x01\x08\x01a\x01b"), Err(DecodeError::Malformed { offset: 1 }));
    assert_eq!(Command::decode(b"\x03\x81\x00a"), Err(DecodeError::Malformed { offset: 3 }));
    assert_eq!(Command::decode(b"\x03\xff\xff\xff\xff\x7f"), Err(DecodeError::Malformed { offset: 6 }));
    assert_eq!(Command::decode(b"\x05\xff\xff\xff\xff\x0f"), Err(DecodeError::Malformed { offset: 6 }));
    assert_eq!(Command::decode(b"\x04\x01\x01a"), Err(DecodeError::Malformed { offset: 4 }));
}
