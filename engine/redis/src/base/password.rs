//! The digests of passwords.

use aws_lc_rs::digest::{SHA256, digest};
pub use net::password::Password;

/// The password with this text in clear.
pub fn password_of(clear: &[u8]) -> Password {
    Password::from_bytes(digest(&SHA256, clear).as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_shown_as_redis_shows_it() {
        let shown = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb";
        assert_eq!(password_of(b"a").to_string(), shown);
        assert_eq!(Password::from_hex(shown.as_bytes()), Some(password_of(b"a")));
        assert_eq!(Password::from_hex(&shown.as_bytes()[1..]), None);
        assert_eq!(Password::from_hex(shown.to_uppercase().as_bytes()), None);
        assert!(!format!("{:?}", password_of(b"a")).contains("ca97"));
    }
}
