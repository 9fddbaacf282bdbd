//! The look-up of host names.

use std::net::{IpAddr, ToSocketAddrs};
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Weak};

use super::AddressBook;

/// Looks host names up.
pub trait Names: Send + Sync + RefUnwindSafe {
    /// Resolves `name` and passes the result to `answer`, at once or later. Must not block.
    fn look_up(&self, name: &str, answer: Answer);
}

/// The receiver of a look-up's result. Dropping it without a result counts as a failed look-up.
pub struct Answer {
    /// Weak, because a node that has stopped needs no result.
    addresses: Weak<AddressBook>,
    name: String,
    is_given: bool,
}

impl Answer {
    pub(super) fn new(addresses: &Arc<AddressBook>, name: &str) -> Answer {
        Answer { addresses: Arc::downgrade(addresses), name: name.to_owned(), is_given: false }
    }

    /// Delivers the addresses of the name, or the error.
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

/// The operating system's resolver. Each look-up runs on a thread of its own, as it may block for a long time.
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
