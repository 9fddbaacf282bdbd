//! The texts in `0.4.0.tar.xz` that say what its maps hold. Its maker and its test share this file.

use ringraft::Map;

/// A key with the length and a checksum of its value, as a line.
pub fn line(key: &[u8], value: Option<&[u8]>) -> String {
    let sum = |value: &[u8]| value.iter().fold(0_u32, |sum, byte| sum.wrapping_mul(31) ^ u32::from(*byte));
    format!("{} {:?}\n", key.escape_ascii(), value.map(|value| (value.len(), sum(value))))
}

/// All keys of a map with their revisions and values, a line each.
pub fn listing(map: &Map) -> String {
    let keys = map.page(.., usize::MAX).wait().unwrap();
    let asked = Vec::from_iter(keys.iter().map(|(key, _)| (key, map.get_with_revision(key))));
    let lines = asked.into_iter().map(|(key, answer)| {
        let (value, revision) = answer.wait().unwrap();
        format!("{revision} {}", line(key, value.as_deref()))
    });
    lines.collect()
}
