//! Commands to a server.

use std::net::SocketAddr;

use testkit::client::{Client, Value};

use super::PATIENCE;

/// Connects to a server that is up.
pub fn connect(address: SocketAddr) -> Client {
    Client::connect(address, PATIENCE).expect("the server takes clients")
}

/// The reply to a command that must succeed.
#[track_caller]
pub fn call(client: &mut Client, args: &[&[u8]]) -> Value {
    let reply = client.call(args).expect("the server answers");
    assert_eq!(reply.error_code(), None, "{}: {reply:?}", args[0].escape_ascii());
    reply
}

/// Sends commands that are parted by semicolons and must succeed. Answers the last reply.
#[track_caller]
pub fn lines(client: &mut Client, lines: &str) -> Value {
    let commands: Vec<Vec<&[u8]>> = lines
        .split_terminator(';')
        .map(|line| line.split_whitespace().map(str::as_bytes).collect())
        .collect();
    let mut replies = client.pipeline(&commands).expect("the server answers");
    assert_eq!(
        replies.iter().enumerate().find(|(_, reply)| reply.error_code().is_some()),
        None,
        "{lines:.300}"
    );
    replies.pop().expect("there is a command")
}

/// Joins the texts of the numbers from 1 to `count` by spaces.
pub fn repeated(count: u32, each: impl FnMut(u32) -> String) -> String {
    (1..=count).map(each).collect::<Vec<_>>().join(" ")
}

/// Asserts that a command gets an error that begins with `words`.
#[track_caller]
pub fn assert_error(client: &mut Client, line: &str, words: &str) {
    let reply = client.line(line).expect("it answers");
    assert!(
        reply.error_code().is_some() && reply.text().is_some_and(|text| text.starts_with(words)),
        "{line}: {reply:?}"
    );
}
