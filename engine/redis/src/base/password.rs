//! Passwords. Servers keep and tell each other digests only.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};

/// The SHA-256 of a password, as Redis's ACL commands show and take it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Password([u8; 32]);

impl Password {
    /// Of a password in clear.
    pub fn of(clear: &[u8]) -> Password {
        Password(digest(&SHA256, clear).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// What [`Password::bytes`] gave.
    pub fn from_bytes(bytes: [u8; 32]) -> Password {
        Password(bytes)
    }

    /// What its `Display` wrote: 64 digits in lower case.
    pub fn from_hex(text: &[u8]) -> Option<Password> {
        let value = |digit: &u8| match digit {
            b'0'..=b'9' => Some(digit - b'0'),
            b'a'..=b'f' => Some(digit - b'a' + 10),
            _ => None,
        };
        let mut bytes = [0; 32];
        if text.len() != 2 * bytes.len() {
            return None;
        }
        for (byte, pair) in bytes.iter_mut().zip(text.chunks_exact(2)) {
            *byte = value(&pair[0])? << 4 | value(&pair[1])?;
        }
        Some(Password(bytes))
    }

    /// The digest.
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Logs show no digests: a weak password can be found from one.
impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// A change of the passwords of the user `default`, which happens at once or not at all.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct PasswordChange {
    /// All that there were are gone first.
    pub clear: bool,
    /// These are valid then.
    pub add: Vec<Password>,
    /// These are not.
    pub remove: Vec<Password>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_shown_as_redis_shows_it() {
        let shown = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb";
        assert_eq!(Password::of(b"a").to_string(), shown);
        assert_eq!(Password::from_hex(shown.as_bytes()), Some(Password::of(b"a")));
        assert_eq!(Password::from_hex(&shown.as_bytes()[1..]), None);
        assert_eq!(Password::from_hex(shown.to_uppercase().as_bytes()), None);
        assert!(!format!("{:?}", Password::of(b"a")).contains("ca97"));
    }
}
