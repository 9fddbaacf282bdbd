//! The HTTP pages of real nodes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::Cluster;

const ANSWER_TIME: Duration = Duration::from_secs(10);

impl Cluster {
    /// Reads a page of a node, if the cluster has [pages](super::Options::pages).
    ///
    /// # Errors
    ///
    /// The text of an answer other than 200, or the reason why none came.
    pub fn page(&self, id: u16, path: &str) -> Result<String, String> {
        let read = || {
            let mut stream = TcpStream::connect_timeout(&self.pages_address(id), ANSWER_TIME)?;
            stream.set_read_timeout(Some(ANSWER_TIME))?;
            stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).map(|_| answer)
        };
        let answer = read().map_err(|error| format!("node {id}: {error}"))?;
        let text = answer.split_once("\r\n\r\n").map_or("", |(_, text)| text).to_owned();
        if answer.starts_with("HTTP/1.1 200 ") { Ok(text) } else { Err(text) }
    }
}
