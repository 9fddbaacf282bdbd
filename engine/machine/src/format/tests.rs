use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::*;

fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    Format::Named.encode(value, &mut bytes).unwrap();
    bytes
}

fn read_as<T: DeserializeOwned>(value: &impl Serialize) -> Result<T, FormatError> {
    Format::Named.decode(&encoded(value))
}

#[track_caller]
fn survives<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    assert_eq!(read_as(&value), Ok(value));
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
enum Plain {
    Unit,
    New(Option<Option<()>>),
    Pair(i8, f32),
    Fields { on: bool },
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(tag = "type")]
enum Tagged {
    Ping,
    Job {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        host: IpAddr,
        steps: Vec<Plain>,
        #[serde(flatten)]
        rest: BTreeMap<String, Value>,
    },
}

fn plain() -> Vec<Plain> {
    let options = [None, Some(None), Some(Some(()))].map(Plain::New);
    [Plain::Unit, Plain::Pair(-2, 1.5), Plain::Fields { on: true }].into_iter().chain(options).collect()
}

fn job() -> Tagged {
    let rest = [("any".to_owned(), json!({"a": [1, -300, 2.5, null, "x"]}))].into();
    Tagged::Job { note: None, host: [10, 0, 0, 1].into(), steps: plain(), rest }
}

#[test]
fn every_kind_of_type_comes_back_as_it_was() {
    survives(plain());
    survives((Tagged::Ping, job(), Some(Value::Null)));
    survives((u128::MAX, i128::MIN, i128::MAX, u64::MAX, i64::MIN, 'ß', f64::INFINITY));
    survives((0..=255).collect::<Vec<u8>>());
    survives(BTreeMap::from([((1, "a".to_owned()), Ok::<(), String>(()))]));
}

#[test]
fn the_bytes_are_pinned() {
    let value = (239, 240, -1, Some(()), Plain::Unit, Plain::Fields { on: false }, 1.0_f32);
    let bytes = b"\xfb\xef\xf0\xf0\x01\xf1\0\xf7\xf8\xf9\x04Unit\xfc\xf9\x06Fields\xfc\xf9\x02on\xf4\xfd\xfd\xf2\0\0\x80\x3f\xfd";
    assert_eq!(encoded(&value), bytes);
}

#[test]
fn a_changed_type_reads_the_same_meaning_or_names_the_cause() {
    #[derive(Deserialize, PartialEq, Debug)]
    enum Later {
        Charge,
        Fields {
            #[serde(default)]
            fee: u8,
            on: Option<bool>,
        },
    }
    assert_eq!(read_as(&Plain::Fields { on: true }), Ok(Later::Fields { fee: 0, on: Some(true) }));
    assert_eq!(read_as(&70_i64), Ok(70_u64));
    assert!(read_as::<u64>(&-70).unwrap_err().0.contains("-70"));
    assert!(read_as::<Later>(&Plain::Unit).unwrap_err().0.contains("unknown variant `Unit`"));
    assert!(read_as::<(u8, u8)>(&(1, 2, 3)).unwrap_err().0.contains("more elements"));
}

#[test]
fn no_bytes_panic_or_overflow_the_stack() {
    for tag in [LIST, MAP, SOME] {
        assert_eq!(Format::Named.decode::<IgnoredAny>(&vec![tag; 1 << 20]), Err(FormatError::too_deep()));
    }
    let nested = |depth| (0..depth).fold(json!(1), |inner, _| json!([inner]));
    survives(nested(DEPTH_MAX));
    assert_eq!(Format::Named.encode(&nested(DEPTH_MAX + 1), &mut Vec::new()), Err(FormatError::too_deep()));
    let (whole, mut random) = (encoded(&job()), fastrand::Rng::with_seed(1));
    assert!((0..whole.len()).all(|end| Format::Named.decode::<Tagged>(&whole[..end]).is_err()));
    for _ in 0..20_000 {
        let mut bytes = whole.clone();
        (0..3).for_each(|_| bytes[random.usize(..whole.len())] = random.u8(..));
        if Format::Named.decode::<Tagged>(&bytes).is_ok() {
            assert_eq!(Format::Named.decode(&bytes), Ok(IgnoredAny));
        }
    }
}

#[test]
fn the_first_bytes_are_found_behind_empty_lists() {
    let (key, mut value) = (serde_bytes::Bytes::new(&[7; 200]), Vec::new());
    Format::Named.encode(&([0; 0], [(key, 1)]), &mut value).unwrap();
    assert_eq!(super::first_bytes(&value), Some(&key[..]));
    assert!((0..200).all(|end| super::first_bytes(&value[..end]).is_none()));
    assert_eq!(super::first_bytes(&[super::LIST, 1, super::BYTES, 0]), None);
}

#[test]
fn postcard_names_the_cause_of_an_error_in_words() {
    fn cause<T: DeserializeOwned + Debug>(bytes: &[u8]) -> String {
        Format::Postcard.decode::<T>(bytes).unwrap_err().to_string()
    }
    assert_eq!(cause::<(u8, u8)>(&[1]), "the bytes end before the value");
    assert_eq!(cause::<bool>(&[2]), "the bytes are of another type");
    assert_eq!(cause::<Value>(&[0]), "the type needs a format with names");
    assert_eq!(cause::<std::num::NonZeroU8>(&[0]), "invalid value: integer `0`, expected a nonzero u8");
}
