//! Host names and who looks them up.

use std::net::{IpAddr, ToSocketAddrs};
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Weak};

use super::AddressBook;

/// Looks host names up.
pub trait Names: Send + Sync + RefUnwindSafe {
    /// Finds out which addresses `name` has and tells `answer`, now or later. It must not wait.
    fn look_up(&self, name: &str, answer: Answer);
}

/// Who wants to know what a name means. Dropped without an answer, it counts as a failure.
pub struct Answer {
    /// A node that has ended meanwhile needs no answer.
    addresses: Weak<AddressBook>,
    name: String,
    is_given: bool,
}

impl Answer {
    pub(super) fn new(addresses: &Arc<AddressBook>, name: &str) -> Answer {
        Answer { addresses: Arc::downgrade(addresses), name: name.to_owned(), is_given: false }
    }

    /// The addresses of the name, or why there are none.
    pub fn give(mut self, found: Result<Vec<IpAddr>, String>) {
        self.tell(found);
    }

    fn tell(&mut self, found: Result<Vec<IpAddr>, String>) {
        self.is_given = true;
        if let Some(addresses) = self.addresses.upgrade() {
            addresses.answered(&self.name, found);
        }
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        if !self.is_given {
            self.tell(Err("it could not be looked up".to_owned()));
        }
    }
}

/// The resolver of the operating system. It may take long, so each look-up has a thread of its own, which ends with it.
pub(crate) struct SystemNames;

impl Names for SystemNames {
    fn look_up(&self, name: &str, answer: Answer) {
        let name = name.to_owned();
        let look_up = move || {
            let found = (name.as_str(), 0).to_socket_addrs();
            answer.give(match found {
                Ok(found) => Ok(found.map(|address| address.ip()).collect()),
                Err(error) => Err(error.to_string()),
            });
        };
        let thread = std::thread::Builder::new().name("ringraft-names".to_owned());
        if let Err(error) = thread.spawn(look_up) {
            tracing::warn!(%error, "a name is not looked up: there is no thread for it");
        }
    }
}
