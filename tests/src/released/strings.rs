//! The contents of archives of strings alone: an object of keys and values in base64.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use testkit::client::{Client, Value};

use super::scan;

/// The keys of an archive with their values.
pub(super) type Keys = BTreeMap<Vec<u8>, Vec<u8>>;

/// Decodes the object. `None`: it is of another form.
pub(super) fn read(json: Json) -> Option<Keys> {
    let Json::Object(pairs) = json else { return None };
    pairs.iter().map(|(key, value)| Some((from_base64(key)?, from_base64(value.as_str()?)?))).collect()
}

/// Compares what a server holds with `keys`: each value, their number, and what a scan finds.
pub(super) fn compare(client: &mut Client, keys: &Keys) -> Result<(), String> {
    let failed = |error: std::io::Error| error.to_string();
    let pairs: Vec<(&Vec<u8>, &Vec<u8>)> = keys.iter().collect();
    for part in pairs.chunks(500) {
        let gets: Vec<Vec<&[u8]>> = part.iter().map(|(key, _)| vec![b"GET".as_slice(), key]).collect();
        for ((key, value), reply) in part.iter().zip(client.pipeline(&gets).map_err(failed)?) {
            if reply != Value::Bulk((*value).clone()) {
                let (key, length) = (String::from_utf8_lossy(key), value.len());
                let reply = format!("{reply:?}").chars().take(200).collect::<String>();
                return Err(format!("{key} should have {length} bytes, and is {reply}"));
            }
        }
    }
    let size = client.line("DBSIZE").map_err(failed)?;
    if size != Value::Integer(i64::try_from(keys.len()).unwrap_or(i64::MAX)) {
        return Err(format!("{} keys should be there, DBSIZE says {size:?}", keys.len()));
    }
    let named = keys.keys().map(|key| key.iter().copied().map(char::from).collect()).collect();
    match scan(client)?.symmetric_difference(&named).next() {
        Some(odd) => Err(format!("the scan and the archive differ in {odd}")),
        None => Ok(()),
    }
}

/// Bytes from base64 with padding; `None`: it is none.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_end_matches('=');
    let mut bytes = Vec::with_capacity(digits.len() * 3 / 4);
    let (mut bits, mut count) = (0_u32, 0);
    for digit in digits.bytes() {
        let value = match digit {
            b'A'..=b'Z' => digit - b'A',
            b'a'..=b'z' => digit - b'a' + 26,
            b'0'..=b'9' => digit - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        };
        bits = (bits << 6 | u32::from(value)) & 0xff_ffff;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push(u8::try_from(bits >> count & 0xff).ok()?);
        }
    }
    text.len().is_multiple_of(4).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_is_read() {
        for (text, bytes) in
            [("", &b""[..]), ("Zg==", b"f"), ("Zm8=", b"fo"), ("Zm9v", b"foo"), ("+/8A", &[251, 255, 0])]
        {
            assert_eq!(from_base64(text).as_deref(), Some(bytes), "{text}");
        }
        assert_eq!(from_base64("Zm9"), None);
        assert_eq!(from_base64("Zm9\n"), None);
    }
}
