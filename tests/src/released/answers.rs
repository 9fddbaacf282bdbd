//! The contents of the repository's archives: a list of commands, each with the reply that the release gave.

use serde_json::Value as Json;
use testkit::client::Client;

use super::{ask, items, text};

/// Sends each command, and compares its reply.
pub(super) fn compare(client: &mut Client, answers: &[Json]) -> Result<(), String> {
    for answer in answers {
        let words: Vec<&str> = items(&answer[0]).iter().map(text).collect();
        let (expected, found) = (&answer[1], ask(client, &words)?);
        if found != *expected {
            return Err(format!(
                "{words:?} should be {:.300}, and is {:.300}",
                expected.to_string(),
                found.to_string()
            ));
        }
    }
    Ok(())
}
