//! Tells a command that was cut off by a crash from one that is malformed.
//!
//! The parser waits for more bytes in both cases. Only the first may be left out, since the second can hide
//! the rest of the file.

const LINE_ENDS: &str = "its lines do not end with CR LF, as after an editor or a transfer in text mode";
pub(super) const NOT_RESP: &str = "a command is not RESP";

/// What is wrong with the command or annotation at the front of `rest`. `None`: it is whole, or only cut off.
pub(super) fn flaw(mut rest: &[u8]) -> Option<&'static str> {
    let mut walk = || {
        if rest.starts_with(b"#") {
            return line(&mut rest).map(drop);
        }
        for _ in 0..header(&mut rest, b'*')? {
            let len = header(&mut rest, b'$')?;
            if rest.split_off(..len).is_none() {
                return Err(has_command(rest).then_some("the length of a word reaches over later commands"));
            }
            if !line(&mut rest)?.is_empty() {
                return Err(Some("a word is longer than its length says"));
            }
        }
        Ok(())
    };
    walk().err().flatten()
}

/// Takes a line. The error is a flaw, or `None` at the end of the input.
fn line<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Option<&'static str>> {
    let Some(len) = rest.iter().position(|byte| b"\r\n".contains(byte)) else { return Err(None) };
    let (line, end) = rest.split_at(len);
    *rest = end.strip_prefix(b"\r\n").ok_or((end != b"\r").then_some(LINE_ENDS))?;
    Ok(line)
}

/// Takes a line of a mark and a number.
fn header(rest: &mut &[u8], mark: u8) -> Result<usize, Option<&'static str>> {
    let digits = line(rest)?.strip_prefix(&[mark]);
    digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok()).ok_or(Some(NOT_RESP))
}

/// Whether a line of these bytes begins a command.
fn has_command(bytes: &[u8]) -> bool {
    let mut starts = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"\r\n*"));
    starts.any(|at| {
        let rest = &mut &bytes[at + 2..];
        header(rest, b'*').and_then(|_| header(rest, b'$')).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_front_of_a_sound_command_counts_as_cut_off() {
        for whole in [&b"*2\r\n$3\r\nDEL\r\n$5\r\na\nb\r\n\r\n"[..], b"#TS:17\r\n"] {
            assert!((0..=whole.len()).all(|len| flaw(&whole[..len]).is_none()));
        }
        for (rest, words) in [
            (&b"*2\n$3\nDEL\n$1\na\n"[..], "CR LF"),
            (b"*2\r$3\rDEL\r", "CR LF"),
            (b"*2\r\r\n$3\r\r\n", "CR LF"),
            (b"*2\r\n$3\r\nDEL\r\n$1\na\n", "CR LF"),
            (b"#TS:17\r*1\r", "CR LF"),
            (b"*2\r\n$3\r\nDEL\r\n$91\r\na\r\n*2\r\n$3\r\nDEL\r\n$1\r\nb\r\n", "reaches over"),
            (b"*2\r\n$3\r\nDELETE\r\n", "longer"),
            (b"*2\r\nDEL\r\n", "not RESP"),
        ] {
            assert!(flaw(rest).is_some_and(|flaw| flaw.contains(words)), "{}", rest.escape_ascii());
        }
    }
}
