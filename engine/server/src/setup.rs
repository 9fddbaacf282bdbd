//! Redis's users and settings as the setup that group 0 replicates.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use redis::{Password, SetupChange};

use node::app::{Admission, Setup, SharedSetup};

/// One version of Redis's users and settings.
#[derive(Debug, Default)]
pub(crate) struct RedisSetup(pub(crate) Arc<redis::Setup>);

impl RedisSetup {
    /// Redis's part of a setup. `None`: the node speaks no Redis.
    #[inline]
    pub(crate) fn of(setup: &dyn Setup) -> Option<&Arc<redis::Setup>> {
        (setup as &dyn Any).downcast_ref().map(|RedisSetup(setup)| setup)
    }

    fn after(&self, change: impl FnOnce(&mut redis::Setup)) -> SharedSetup {
        let mut setup = redis::Setup::clone(&self.0);
        change(&mut setup);
        SharedSetup::new(RedisSetup(Arc::new(setup)))
    }
}

impl Setup for RedisSetup {
    fn encode(&self) -> Vec<u8> {
        self.0.encode()
    }

    fn decode(&self, bytes: &[u8]) -> Option<SharedSetup> {
        Some(SharedSetup::new(RedisSetup(Arc::new(redis::Setup::decode(bytes)?))))
    }

    fn changed(&self, index: u64, change: &[u8], reply: &mut Vec<u8>) -> Option<SharedSetup> {
        Some(self.after(|setup| setup.apply(index, &SetupChange(change.to_vec()), reply)))
    }

    fn passwords(&self) -> &[Password] {
        self.0.default_user().passwords()
    }

    fn with_passwords(&self, passwords: Vec<Password>) -> SharedSetup {
        self.after(|setup| setup.set_passwords(passwords))
    }

    fn needs_login(&self) -> bool {
        self.0.needs_login()
    }

    /// The pages are for users that may run INFO.
    fn admit_to_pages(&self, login: Option<(&[u8], Password)>) -> Admission {
        let user = match login {
            Some((name, password)) => self.0.user(name).filter(|user| user.has_password(password)),
            None => Some(self.0.default_user()).filter(|user| user.is_open()),
        };
        match user {
            Some(user) if user.permits(&[b"info"]) => Admission::Granted,
            Some(_) => Admission::Forbidden,
            None => Admission::WrongLogin,
        }
    }

    fn admits_node(&self, password: Option<Password>) -> bool {
        let user = self.0.default_user();
        password.map_or(user.is_open(), |password| user.has_password(password)) && user.may_add_nodes()
    }

    fn dataset_bytes_max(&self) -> u64 {
        self.0.settings.dataset_bytes_max
    }

    fn keepalive(&self) -> Duration {
        Duration::from_secs(self.0.settings.keepalive_seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_and_without_redis_store_passwords_alike() {
        let (plain, redis) = (SharedSetup::default(), RedisSetup::default());
        for count in 0..3 {
            let passwords: Vec<_> = (0..count).map(|number| redis::password_of(&[number])).collect();
            let stored = redis.with_passwords(passwords.clone()).encode();
            assert_eq!(plain.with_passwords(passwords.clone()).encode(), stored);
            assert_eq!(plain.decode(&stored).unwrap().passwords(), passwords);
        }
        assert!(redis.decode(b"maxmemory\t5\n").is_some() && plain.decode(b"maxmemory\t5\n").is_none());
    }
}
