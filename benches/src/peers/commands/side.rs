//! One of the two servers, as the loads use it.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use testkit::client::{Client, Value};

use super::loads::{Load, SCRIPTS};

pub(super) const CONNECTIONS: usize = 32;
pub(super) const PIPELINE: usize = 16;
const PATIENCE: Duration = Duration::from_secs(120);

/// The connections to a server.
pub(super) struct Side {
    pub(super) process: u32,
    clients: Vec<Client>,
}

fn checked(reply: std::io::Result<Value>) -> anyhow::Result<Value> {
    match reply? {
        Value::Error(words) => bail!("the server answers: {words}"),
        reply => Ok(reply),
    }
}

impl Side {
    /// Connects once the server has its data.
    pub(super) fn connect(address: SocketAddr, process: u32) -> anyhow::Result<Side> {
        let mut clients: Vec<Client> =
            (0..CONNECTIONS).map(|_| Client::connect(address, PATIENCE)).collect::<Result<_, _>>()?;
        let serves = || checked(clients[0].line("EXISTS none")).is_ok();
        anyhow::ensure!(
            testkit::poll::until(std::time::Instant::now() + PATIENCE, serves),
            "{address} does not serve"
        );
        Ok(Side { process, clients })
    }

    pub(super) fn call(&mut self, words: &[&str]) -> anyhow::Result<Value> {
        checked(self.clients[0].call(&Vec::from_iter(words.iter().map(|word| word.as_bytes()))))
    }

    /// Makes the keys of a load.
    pub(super) fn fill(&mut self, load: &Load) -> anyhow::Result<()> {
        let all = Vec::from_iter((0..load.size.keys).flat_map(|key| load.filling(key)));
        for some in all.chunks(2048) {
            self.clients[0].send(&some.concat())?;
            some.iter().try_for_each(|_| checked(self.clients[0].receive()).map(drop))?;
        }
        Ok(())
    }

    /// Loads the scripts that a load needs, and returns its constants.
    pub(super) fn prepare(&mut self, load: &Load) -> anyhow::Result<Vec<(String, Vec<u8>)>> {
        let mut constants = vec![("value".to_owned(), load.value().into_bytes())];
        for (name, text, flags) in SCRIPTS.into_iter().filter(|(name, ..)| load.line.contains(name)) {
            let function =
                format!("{{function_name='{name}', callback=function(KEYS) {text} end, flags={{{flags}}}}}");
            self.call(&[
                "FUNCTION",
                "LOAD",
                "REPLACE",
                &format!("#!lua name={name}\nredis.register_function{function}"),
            ])?;
            let sha = self.call(&["SCRIPT", "LOAD", text])?.text().context("SCRIPT LOAD gives no name")?;
            constants.extend([(name.to_owned(), text.into()), (format!("{name}-sha"), sha.into())]);
        }
        if load.line.contains("{dump}")
            && let Value::Bulk(dump) = self.call(&["DUMP", &load.key(0)])?
        {
            constants.push(("dump".to_owned(), dump));
        }
        Ok(constants)
    }

    /// Sends requests in pipelines. A connection sends its next one when it has all replies.
    pub(super) fn send(&mut self, requests: &[Vec<u8>]) -> anyhow::Result<()> {
        let (mut pipelines, mut open) = (
            requests.chunks(PIPELINE),
            VecDeque::from_iter(self.clients.iter_mut().map(|client| (client, 0))),
        );
        while let Some((client, count)) = open.pop_front() {
            (0..count).try_for_each(|_| checked(client.receive()).map(drop))?;
            if let Some(pipeline) = pipelines.next() {
                client.send(&pipeline.concat())?;
                open.push_back((client, pipeline.len()));
            }
        }
        Ok(())
    }
}
