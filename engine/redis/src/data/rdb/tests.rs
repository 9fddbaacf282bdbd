use super::packed::Listpack;
use super::payload::seal;
use super::*;
use crate::data::keyspace::Keyspace;
use crate::test_keys::TestKeys;

/// A value of each encoding that is read and not written, and its elements.
const VALUES: &[(&[u8], &str)] = &[
    (b"\x00\xc1\x18\xfc", "-1000"),
    (b"\x00\xc3\x06\x0c\x01ab\xe0\x01\x01", "abababababab"),
    (b"\x03\x02\x01a\x031.5\x01b\xff", "a=1.5 b=-inf"),
    (b"\x09\x09\x01\x01f\x01\x02v..\xff", "f=v"),
    (b"\x0a\x15\x15\0\0\0\x0f\0\0\0\x03\0\0\x01a\x03\xf8\x02\xf0\xfe\xff\xff\xff", "a 7 -2"),
    (b"\x0b\x0c\x02\0\0\0\x02\0\0\0\xff\xff\x05\0", "-1 5"),
    (b"\x0c\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf8\xff", "a=7"),
    (b"\x0d\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf8\xff", "a=7"),
    (b"\x0e\x01\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf8\xff", "a 7"),
    (b"\x10\x0d\x0d\0\0\0\x02\0\x81a\x02\xdf\xff\x02\xff", "a=-1"),
    (b"\x11\x0d\x0d\0\0\0\x02\0\x81a\x02\xc1\x00\x02\xff", "a=256"),
    (b"\x12\x02\x01\x01p\x02\x0a\x0a\0\0\0\x01\0\x81a\x02\xff", "p a"),
    (b"\x14\x0a\x0a\0\0\0\x01\0\x81a\x02\xff", "a"),
    (b"\x18\0\0\0\0\0\0\0\0\x01\0\x01f\x01v", "f=v"),
    (b"\x19\0\0\0\0\0\0\0\0\x11\x11\0\0\0\x03\0\x81a\x02\x832.5\x04\0\x01\xff", "a=2.5"),
    (b"\x0f\0\0\x05\x01\x01\x01g\x05\0\0\x01\x01c\0\0\0\0\0\0\0\0\0", "last=5-1 group=g consumer=c"),
    // From Redis 8.8, after XNACK.
    (
        b"\x1b\x01\x10\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\x1d\x1d\0\0\0\n\0\x01\x01\0\x01\x01\x01\x81a\x02\0\x01\x02\x01\0\x01\0\x01\
        \x81b\x02\x04\x01\xff\x01\x01\x01\x01\x01\0\0\x01\x01\x01g\x01\x01\x01\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\
        \x01\x01\x01c\xa9+\x03\xac\xa2\x01\0\0\xa9+\x03\xac\xa2\x01\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01@d@d\0\0\0",
        "1-1=a,b last=1-1 group=g consumer=c consumer= pending=1-1",
    ),
];

fn show(element: Element<'_>) -> String {
    match element {
        Element::String(text) | Element::Window(text, ..) | Element::Item(text) | Element::Member(text) => {
            text.escape_ascii().to_string()
        }
        Element::Scored(member, score) => format!("{}={score}", member.escape_ascii()),
        Element::Field(field, value, Some(at)) => {
            format!("{}={}@{at}", field.escape_ascii(), value.escape_ascii())
        }
        Element::Field(field, value, None) => format!("{}={}", field.escape_ascii(), value.escape_ascii()),
        Element::Entry(id, words) => format!("{id}={}", words.join(&b',').escape_ascii()),
        Element::State(state) => format!("last={}", state.last),
        Element::Group(name, ..) => format!("group={}", name.escape_ascii()),
        Element::Consumer(name, _) => format!("consumer={}", name.escape_ascii()),
        Element::Pending(id, _) => format!("pending={id}"),
    }
}

/// A file with a module's data, and a value under a key that expires.
fn file_of(value: &[u8]) -> Vec<u8> {
    let start = b"REDIS0012\xf7\x01\x02\x01\x05\x01x\0\xfe\x03\xfb\x01\x01\xfd\x07\0\0\0\xf9\x05";
    let mut file = [start, &value[..1], b"\x01k", &value[1..], b"\xff"].concat();
    file.extend(codes::CHECKSUM.checksum(&file).to_le_bytes());
    file
}

fn read(bytes: &[u8]) -> Result<String, RdbError> {
    let (mut file, mut words) = (File::open(bytes)?, Vec::new());
    while let Some(record) = file.record()? {
        let Record::Key(key) = record else { continue };
        words.push(format!("{} {:?}", key.db, key.expires_ms));
        let refusal = file.value::<RdbError>(&key, &mut |element| {
            words.push(show(element));
            Ok(())
        })?;
        refusal.map_or(Ok(()), Err)?;
    }
    Ok(words.join(" "))
}

fn dump(keys: &TestKeys, key: &[u8]) -> Vec<u8> {
    stored::encode(keys.peek(0, key).unwrap(), keys).unwrap().payload()
}

#[test]
fn every_encoding_is_read_and_no_part_of_a_file_is_a_file() {
    for (value, elements) in VALUES {
        let file = file_of(value);
        assert_eq!(read(&file).unwrap(), format!("3 Some(7000) {elements}"));
        assert!((0..file.len()).all(|len| read(&file[..len]).is_err()), "{elements}");
    }
}

#[test]
fn what_cannot_be_stored_is_named() {
    for (value, words) in [
        (&b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\0"[..], "the module type ReJSON-RL"),
        (b"\x63", "type or record 99 of RDB version 12"),
        (b"\0\xc3\x01\x80\xff\xff\xff\xffx", "a string of more than 512 MiB"),
    ] {
        assert_eq!(read(&file_of(value)).unwrap_err().to_string(), format!("{words} is not supported"));
    }
}

/// Values that only the tools read, each with its version, and its elements or why it cannot be stored.
const EXTENSIONS: &[(u16, &[u8], &str)] = &[
    (12, b"\x16\x02\0\x01a\x011\x09\x01b\x012", "a=1 b=2@9"),
    (12, b"\x17\x0e\x0e\0\0\0\x03\0\x81a\x02\x01\x01\x09\x01\xff", "a=1@9"),
    (15, b"\x1d\x01\x01\x01f\x0b\x0b\0\0\0\x02\0\x05\x01\x03\x01\xff", "f=3"),
    (15, b"\x1f\0\x0a\x0a\0\0\0\x01\0\x81f\x02\xff\x01v", "f=v"),
    (17, b"\xf3\x01ABCD\x02\x07\0\x1f\x01\x01\x01f\x01v", "f=v"),
    (16, b"\x21\x02\x1e\x01\0\0\0\0\0\0\0\0\0\0\0\x3a\x30\0\0\x01\0\0\0\0\0\0\0\x10\0\0\0\x01\0", "@\\x00"),
    (16, b"\x21\x80\x20\0\0\x01\x08\0\0\0\0\0\0\0\0", "a bitmap of more than 512 MiB"),
    (17, b"\x22\0\0\0\0\0\0\0\0\x0c\x0c\0\0\0\x02\0\x81a\x02\0\x01\xff", "a"),
    (17, b"\x22\x09\0\0\0\0\0\0\0\x0c\x0c\0\0\0\x02\0\x81a\x02\x09\x01\xff", MEMBER_DEADLINE),
    (17, b"\x23\x09\0\0\0\0\0\0\0\x02\x01\x01a\0\x01b", MEMBER_DEADLINE),
    (9, b"\x1f\x02\x01a\x011\xc0\xff\x01b\x012\xc0\x01", "a=1 b=2@1675209601000"),
    (9, b"\x20\x01\x01a\xc0\xff", "a"),
    (9, b"\x20\x01\x01a\xc0\x01", MEMBER_DEADLINE),
    (9, b"\x1e\x02{}", "a JSON value of Dragonfly"),
    (9, b"\x40\x01s0123456789abcdef\x01\x01k\0", "a cron job of KeyDB"),
    (81, b"\x17\x01\x01p\x01\x01f\x01v", "a path hash of Valkey"),
];

fn payload_of(version: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [value, &version.to_le_bytes()].concat();
    bytes.extend(codes::CHECKSUM.checksum(&bytes).to_le_bytes());
    bytes
}

fn read_any(payload: &[u8]) -> Result<String, RdbError> {
    let mut words = Vec::new();
    let refusal = Payload::open(payload).unwrap().any_value::<RdbError>(&mut |element| {
        words.push(show(element));
        Ok(())
    })?;
    Ok(if let Some(RdbError::Unsupported(what)) = refusal { what } else { words.join(" ") })
}

#[test]
fn the_version_says_what_a_type_means_and_restore_takes_no_extension() {
    let mut rng = fastrand::Rng::with_seed(33);
    for (version, value, wanted) in EXTENSIONS {
        let payload = payload_of(*version, value);
        assert_eq!(read_any(&payload).unwrap(), *wanted);
        assert!(
            (0..value.len()).all(|len| read_any(&payload_of(*version, &value[..len])).is_err()),
            "{wanted}"
        );
        assert!(!Payload::open(&payload).unwrap().is_restorable());
        // Logs hold such calls, and they had no effect.
        assert!(
            TestKeys::default().call(&[b"restore", b"k", b"0", &payload]).starts_with(b"-ERR"),
            "{wanted}"
        );
        // No change of a byte leads to a panic.
        (0..300).for_each(|_| drop(read_any(&payload_of(*version, &mutated(value, &mut rng)))));
    }
}

#[test]
fn listpack_items_read_back_at_the_edges_of_their_encodings() {
    for len in [0, 63, 64, 125, 126, 4095, 4096, 16_377, 16_378, 16_379] {
        let mut pack = Listpack::default();
        pack.text(&vec![b'x'; len]);
        pack.integer(i64::MIN);
        let mut value = vec![codes::SET_LISTPACK];
        output::string(&mut value, &pack.finish(&Listpack::default()));
        assert_eq!(read(&file_of(&value)).unwrap(), format!("3 Some(7000) {} {}", "x".repeat(len), i64::MIN));
    }
}

fn mutated(bytes: &[u8], rng: &mut fastrand::Rng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..rng.u8(1..4) {
        let at = rng.usize(..bytes.len());
        match rng.u8(..6) {
            0 => drop(bytes.splice(at..=at, *b"\x81\xff\xff\xff\xff\xff\xff\xff\xff")),
            1 => drop(bytes.remove(at)),
            2 => bytes[at] = rng.u8(..),
            _ => bytes[at] ^= 1 << rng.u8(..8),
        }
    }
    bytes
}

#[test]
fn mutated_data_is_refused_or_makes_a_sound_value() {
    let (mut rng, mut accepted) = (fastrand::Rng::with_seed(32), 0);
    for (value, _) in VALUES.iter().cycle().take(20_000) {
        let file = file_of(value);
        let changed = [&file[..9], &mutated(&file[9..], &mut rng)].concat();
        // Eight zeros behind an end mark say that there is no checksum.
        let is_unchecked = changed.windows(9).any(|end| end == b"\xff\0\0\0\0\0\0\0\0");
        assert!(
            read(&changed).is_err() || changed.starts_with(&file) || is_unchecked,
            "{}",
            changed.escape_ascii()
        );
        let (mut keys, payload) = (TestKeys::default(), seal(mutated(value, &mut rng)));
        if keys.call(&[b"restore", b"k", b"0", &payload]) != b"+OK\r\n" {
            assert!(keys.keys.is_empty() && keys.parts.is_empty());
            continue;
        }
        accepted += 1;
        let again = dump(&keys, b"k");
        assert_eq!(keys.call(&[b"restore", b"copy", b"0", &again]), b"+OK\r\n", "{}", payload.escape_ascii());
        assert_eq!(dump(&keys, b"copy"), again);
    }
    assert!(accepted > 1000, "{accepted}");
}

#[test]
fn large_values_are_rebuilt_by_small_commands() {
    let (mut keys, mut copy) = (TestKeys::default(), TestKeys::default());
    for number in 1..=2500 {
        keys.run(&format!("rpush list {number:0200}"));
        keys.run(&format!("xadd stream {number} f v"));
    }
    for line in [
        "xgroup create stream g 0",
        "xgroup create stream h $",
        "xreadgroup group g c streams stream >",
        "xdel stream 7",
    ] {
        assert!(!keys.run(line).starts_with('-'));
    }
    for key in [&b"list"[..], b"stream"] {
        copy.call(&[b"set", key, b"old"]);
        let mut rebuild = Rebuild::new(key, |command| {
            assert!(command.concat().len() < 130 << 10 && copy.call(command)[0] != b'-');
            Ok::<_, RdbError>(())
        });
        each_element(keys.peek(0, key).unwrap(), &keys, &mut |element| rebuild.add(element)).unwrap();
        rebuild.finish(Some(9)).unwrap();
        assert!(dump(&copy, key) == dump(&keys, key));
        assert_eq!(copy.call(&[b"pexpiretime", key]), b":9\r\n");
    }
}
