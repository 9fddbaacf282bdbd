//! The one reader of sizes, times and switches, for flags, variables, settings files and tools.
//!
//! It takes the spellings of Redis and of Kubernetes, which agree wherever both have one.

use std::time::Duration;

/// The number at the front of `text`, its unit in lower case, and the rest.
fn term(text: &str) -> (&str, String, &str) {
    let (number, rest) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let (unit, rest) = rest.split_at(rest.find(|letter: char| !letter.is_alphabetic()).unwrap_or(rest.len()));
    (number.trim(), unit.to_lowercase(), rest)
}

/// A decimal number times `unit`, rounded down. `None`: it is no such number, or too large.
fn scaled(number: &str, unit: u64) -> Option<u128> {
    let number = number.strip_prefix('+').unwrap_or(number);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = [whole, fraction.get(..18).unwrap_or(fraction)].concat();
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let places = u32::try_from(digits.len() - whole.len()).ok()?;
    Some(digits.parse::<u128>().ok()?.checked_mul(unit.into())? / 10_u128.pow(places))
}

/// Reads `512`, `64KiB`, `2Gi`, `2gb` or `1.5G`; a bare number means bytes. As in Redis and Kubernetes `k`, `M`, `G` and `T` are
/// powers of 1000, and `kb`, `Ki`, `KiB` and their like are powers of 1024. Case does not matter.
///
/// # Errors
/// A sentence that shows how to write a size.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    parse_size(text, 1)
}

/// Reads a size in bytes, where a bare number counts in units of `bare_bytes`.
pub(super) fn parse_size(text: &str, bare_bytes: u64) -> Result<u64, String> {
    let wrong = || format!("{text:?} is not a size such as 64KiB, 2Gi or 2gb");
    let (number, unit, "") = term(text.trim()) else { return Err(wrong()) };
    let power =
        |letter| (1..).zip("kmgt".chars()).find_map(|(power, known)| (known == letter).then_some(power));
    let mut letters = unit.chars();
    let unit_bytes = match (letters.next().and_then(power), letters.as_str()) {
        (Some(power), "") => 1000_u64.pow(power),
        (Some(power), "b" | "i" | "ib") => 1024_u64.pow(power),
        _ if unit.is_empty() => bare_bytes,
        _ if unit == "b" => 1,
        _ => return Err(wrong()),
    };
    let bytes =
        scaled(number, unit_bytes).filter(|_| unit_bytes > 1 || !number.contains('.')).ok_or_else(wrong)?;
    u64::try_from(bytes).map_err(|_| format!("{text:?} is too large"))
}

/// Reads `500us`, `250ms`, `1.5s`, `5m`, `7d`, or a sum such as `1h30m`; a bare number means seconds.
///
/// # Errors
/// A sentence that shows how to write a time.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    const SECOND: u64 = 1_000_000_000;
    let wrong = || format!("{text:?} is not a duration such as 250ms, 2s or 1h30m");
    let (mut left, mut total_ns) = (text.trim(), None);
    while !left.is_empty() {
        let (number, unit, rest) = term(left);
        let unit_ns = match unit.as_str() {
            "ns" => 1,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1000,
            "ms" => 1_000_000,
            "" if total_ns.is_some() => return Err(wrong()),
            "" | "s" | "sec" | "second" | "seconds" => SECOND,
            "m" | "min" | "minute" | "minutes" => 60 * SECOND,
            "h" | "hour" | "hours" => 3600 * SECOND,
            "d" | "day" | "days" => 86_400 * SECOND,
            "w" | "week" | "weeks" => 7 * 86_400 * SECOND,
            _ => return Err(format!("unknown unit {unit:?}: write us, ms, s, m, h, d or w")),
        };
        total_ns = Some(scaled(number, unit_ns).ok_or_else(wrong)?.saturating_add(total_ns.unwrap_or(0)));
        left = rest;
    }
    let (total_ns, second) = (total_ns.ok_or_else(wrong)?, u128::from(SECOND));
    match (u64::try_from(total_ns / second), u32::try_from(total_ns % second)) {
        (Ok(seconds), Ok(ns)) => Ok(Duration::new(seconds, ns)),
        _ => Err(format!("{text:?} is not a duration that can be kept")),
    }
}

/// Reads `true`, `yes`, `on` or `1`, and their opposites, in any case.
pub(super) fn parse_switch(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("say true or false, yes or no".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_mean_what_they_mean_in_redis_and_kubernetes() {
        for (texts, bytes) in [
            (&["64", "64B", " 64 b "][..], 64),
            (&["1kb", "1KB", "1Ki", "1KiB"], 1024),
            (&["1k", "1K"], 1000),
            (&["2gb", "2Gi", "2 GiB", "2048mb"], 2 << 30),
            (&["1.5G", "1500m"], 1_500_000_000),
            (&["0.5Ti"], 1 << 39),
        ] {
            texts.iter().for_each(|text| assert_eq!(parse_size(text, 1), Ok(bytes), "{text}"));
        }
        assert_eq!(parse_size("3", 1 << 20), Ok(3 << 20));
        for bad in
            ["", "KiB", "-1", "1.5", "1,5gb", "1.2.3gb", "1gb2", "2 gigs", "99999999999GiB", ".", "1.\u{e9}"]
        {
            assert!(parse_size(bad, 1).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn times_have_days_and_sums() {
        for (text, ms) in [
            ("250ms", 250),
            ("1.5s", 1500),
            ("2", 2000),
            ("2 m", 120_000),
            ("7d", 604_800_000),
            ("1h30m", 5_400_000),
            ("1H 30min 0.5s", 5_400_500),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for bad in ["", "ms", "-1s", "1 fortnight", "1e400s", "NaN", "1h30", "1,5s", "99999999999999999999w"]
        {
            assert!(parse_duration(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn switches_have_the_usual_words() {
        assert_eq!(["yes", "1", "True", "ON"].map(|text| parse_switch(text).ok()), [Some(true); 4]);
        assert_eq!(["no", "0", "FALSE", "off"].map(|text| parse_switch(text).ok()), [Some(false); 4]);
        assert!(parse_switch("").is_err() && parse_switch("2").is_err());
    }
}
