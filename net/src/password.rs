//! Passwords. Servers keep and tell each other digests only.

use std::fmt;

/// The most passwords of one user.
pub const PASSWORDS_MAX: usize = 16;

/// The SHA-256 of a password, as Redis's ACL commands show and take it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Password([u8; 32]);

impl Password {
    /// The password with this digest.
    pub const fn from_bytes(bytes: [u8; 32]) -> Password {
        Password(bytes)
    }

    /// Reads the digest as `Display` writes it: 64 digits in lower case.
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
        for (byte, [high, low]) in bytes.iter_mut().zip(text.as_chunks().0) {
            *byte = value(high)? << 4 | value(low)?;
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
