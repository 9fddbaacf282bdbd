//! Numbers with a fraction, as Redis 8 writes and reads them.

use std::io::Write;

use net::resp::{INTEGER_BYTES_MAX, format_integer};
use smallvec::SmallVec;

/// The text of one number.
pub(crate) type Digits = SmallVec<u8, 32>;

/// Whole numbers up to this size, 2^62, are written with all of their digits.
const WHOLE_MAX: f64 = 4_611_686_018_427_387_904.0;

/// The shortest text that reads back as the same number.
pub(crate) fn shortest(number: f64) -> Digits {
    let text = |form: std::fmt::Arguments<'_>| {
        let mut space = [0; 32];
        let mut rest = &mut space[..];
        rest.write_fmt(form).expect("no form below has more than 25 bytes");
        let len = 32 - rest.len();
        Digits::inline_with_length(space, len)
    };
    if number.fract() == 0.0 && number.abs() <= WHOLE_MAX && number.to_bits() != (-0.0_f64).to_bits() {
        #[expect(clippy::cast_possible_truncation, reason = "it is a whole number")]
        return Digits::from(format_integer(number as i64, &mut [0; INTEGER_BYTES_MAX]));
    }
    let mut scientific = text(format_args!("{number:e}"));
    let Some(at) = memchr::memchr(b'e', &scientific) else {
        scientific.make_ascii_lowercase();
        return scientific;
    };
    let exponent = net::resp::parse_integer(&scientific[at + 1..]).expect("an exponent is an integer");
    let digits = Digits::from_iter(scientific[..at].iter().copied().filter(u8::is_ascii_digit));
    // Redis writes up to 7 zeros behind the digits, up to 6 places, and any number of places near 1.
    if (-6..=7).contains(&(exponent + 1 - digits.len() as i64)) || exponent.abs() < 4 {
        return without_exponent(number.is_sign_negative(), &digits, exponent + 1);
    }
    if exponent > 0 {
        scientific.insert(at + 1, b'+');
    }
    scientific
}

/// The text of a number whose point stands behind `whole` of its digits.
fn without_exponent(is_negative: bool, digits: &[u8], whole: i64) -> Digits {
    let mut text = Digits::from(if is_negative { &b"-"[..] } else { b"" });
    let places = usize::try_from(whole.unsigned_abs()).expect("at most 24");
    match digits.split_at_checked(places) {
        _ if whole <= 0 => {
            text.extend_from_slice_copy(&b"0.000000"[..2 + places]);
            text.extend_from_slice_copy(digits);
        }
        Some((before, behind @ [_, ..])) => {
            [before, b".", behind].iter().for_each(|part| text.extend_from_slice_copy(part))
        }
        _ => {
            text.extend_from_slice_copy(digits);
            text.resize(text.len() + places - digits.len(), b'0');
        }
    }
    text
}

/// A number such as `0x1.8p3`, which C's `strtod` reads.
pub(crate) fn hexadecimal(text: &[u8]) -> Option<f64> {
    let ([b'-' | b'+', b'0', b'x' | b'X', rest @ ..] | [b'0', b'x' | b'X', rest @ ..]) = text else {
        return None;
    };
    let rest = std::str::from_utf8(rest).ok()?;
    let (digits, exponent) = rest.split_once(['p', 'P']).unwrap_or((rest, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let digits = Some([whole, fraction].concat()).filter(|digits| !digits.starts_with('+'))?;
    let (mantissa, places) = (u128::from_str_radix(&digits, 16).ok()?, u8::try_from(fraction.len()).ok()?);
    let exponent = i32::from(exponent.parse::<i16>().ok()?) - 4 * i32::from(places);
    #[expect(clippy::cast_precision_loss, reason = "it rounds to the nearest, as C does")]
    let number = libm::ldexp(mantissa as f64, exponent);
    let is_in_range = number.is_finite() && (number != 0.0 || mantissa == 0);
    is_in_range.then_some(if text[0] == b'-' { -number } else { number })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_forms_of_redis() {
        let forms = "0 -0 -7 0.1 -2.5 0.000001 1e-7 1.2345678e-4 0.0012345678 1.234512345678e+4 100000000000000000 1e+19 -inf nan";
        for form in forms.split(' ') {
            assert_eq!(shortest(form.parse().unwrap()).escape_ascii().to_string(), form);
        }
        let read =
            ["0x10", "-0X1.8p1", "0x", "0x+1", "0x1p9999", "10"].map(|text| hexadecimal(text.as_bytes()));
        assert_eq!(read, [Some(16.0), Some(-3.0), None, None, None, None]);
    }

    #[test]
    fn a_number_without_exponent_has_the_form_of_the_standard_library() {
        let (mut rng, mut count) = (fastrand::Rng::with_seed(1), 0);
        for _ in 0..50_000 {
            let (mantissa, exponent) = (rng.i64(..) >> rng.u8(..64), rng.i8(-26..9));
            let number: f64 = format!("{mantissa}e{exponent}").parse().unwrap();
            let text = shortest(number);
            if !text.contains(&b'e') && (number.fract() != 0.0 || number.abs() > WHOLE_MAX) {
                assert_eq!(text.escape_ascii().to_string(), number.to_string());
                count += 1;
            }
        }
        assert!(count > 10_000, "{count}");
    }

    #[test]
    fn every_number_reads_back() {
        let mut rng = fastrand::Rng::with_seed(1);
        for number in (0..50_000).map(|_| f64::from_bits(rng.u64(..))).filter(|number| !number.is_nan()) {
            let read: f64 = std::str::from_utf8(&shortest(number)).unwrap().parse().unwrap();
            assert_eq!(read.to_bits(), number.to_bits());
        }
    }
}
