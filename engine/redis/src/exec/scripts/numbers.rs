//! Numbers as C writes them, which is what scripts expect.

use crate::base::dialect::Dialect;
use crate::base::floats::{Digits, shortest};

/// A number with enough digits to read back as the same.
pub(super) fn exact(number: f64, dialect: Dialect) -> Digits {
    if dialect.is_8() { shortest(number) } else { general(number, 17).as_bytes().into() }
}

/// A number with at most `digits` significant digits: C's `%.{digits}g`.
pub(super) fn general(number: f64, digits: usize) -> String {
    if number.is_nan() || number.is_infinite() {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }
    let digits = digits.max(1);
    let scientific = format!("{:.*e}", digits - 1, number);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let places = i32::try_from(digits).unwrap_or(i32::MAX) - 1 - exponent;
    if exponent < -4 || places < 0 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", without_zeros(mantissa), exponent.abs());
    }
    without_zeros(&format!("{:.*}", usize::try_from(places).unwrap_or(0), number)).to_owned()
}

fn without_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// The integer that a number is, if it is one.
#[expect(clippy::cast_possible_truncation, reason = "the number is an integer within the bounds of 64 bits")]
pub(super) fn whole(number: f64) -> Option<i64> {
    const END: f64 = 9_223_372_036_854_775_808.0;
    (number.trunc() == number && (-END..END).contains(&number)).then_some(number as i64)
}

/// What C makes of a number where it wants an integer: without what stands behind the point.
#[expect(clippy::cast_possible_truncation, reason = "that is what is wanted")]
pub(super) fn truncated(number: f64) -> i64 {
    number as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What C's printf writes.
    #[test]
    fn numbers_look_as_c_writes_them() {
        let of_14 = [
            (0.0, "0"),
            (-0.0003, "-0.0003"),
            (1023.2, "1023.2"),
            (1e14, "1e+14"),
            (99_999_999_999_999.0, "99999999999999"),
            (0.000_012_5, "1.25e-05"),
            (0.1 + 0.2, "0.3"),
            (1e100, "1e+100"),
            (f64::INFINITY, "inf"),
        ];
        for (number, text) in of_14 {
            assert_eq!(general(number, 14), text);
        }
        assert_eq!(general(0.1, 17), "0.10000000000000001");
        assert_eq!(general(9_007_199_254_740_991.0, 17), "9007199254740991");
        assert_eq!((whole(-3.0), whole(0.5), whole(1e300), truncated(-3.9)), (Some(-3), None, None, -3));
    }
}
