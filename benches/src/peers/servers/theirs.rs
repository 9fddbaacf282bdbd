//! Redis and Valkey with any number of replicas, and other servers.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::{Error, ensure};
use testkit::client::{Client, Value};
use testkit::process::{Process, Redis, Spec, free_ports};

use super::Server;
use crate::cell::APPLY_TIME;
use crate::cell::{LEADERS_TIME, REDIS_ARGS};
use crate::host::comes_true;

/// Replicas get their first copy at once, and are never dropped for lagging.
const PRIMARY_ARGS: [&str; 4] =
    ["--repl-diskless-sync-delay", "0", "--client-output-buffer-limit", "replica 0 0 0"];

/// A Redis or a Valkey, followed by its replicas. Its replies do not wait for them.
pub(crate) struct Primary(Vec<Redis>);

impl Primary {
    pub(crate) fn start(
        program: &Path,
        dir: &Path,
        replicas: usize,
        args: &[&str],
    ) -> anyhow::Result<Primary> {
        let start = |copy: usize, role: &[&str]| {
            let dir = dir.join(copy.to_string());
            std::fs::create_dir(&dir)?;
            Redis::start_in(program, &dir, &[&REDIS_ARGS, role, args].concat()).map_err(Error::msg)
        };
        let mut servers = Primary(vec![start(0, &PRIMARY_ARGS)?]);
        let port = servers.0[0].address().port().to_string();
        for copy in 1..=replicas {
            servers.0.push(start(copy, &["--replicaof", "127.0.0.1", &port])?);
        }
        servers.wait_applied()?;
        Ok(servers)
    }
}

impl Server for Primary {
    fn leader(&self) -> anyhow::Result<(SocketAddr, Vec<u32>)> {
        Ok((self.0[0].address(), self.0.iter().map(Redis::id).collect()))
    }

    fn wait_applied(&self) -> anyhow::Result<()> {
        let replicas = i64::try_from(self.0.len() - 1)?;
        let mut client = Client::connect(self.0[0].address(), APPLY_TIME * 2)?;
        // WAIT covers only the stream up to this connection's last replicated command.
        client.line("PUBLISH applied 1")?;
        let reply = client.line(&format!("WAIT {replicas} {}", APPLY_TIME.as_millis()))?;
        ensure!(reply == Value::Integer(replicas), "WAIT for {replicas} replicas answered {reply:?}");
        Ok(())
    }
}

/// One Valkey with I/O threads. They spin on after a load, which would take cores from the next side.
pub(crate) struct Threaded(Primary);

impl Threaded {
    pub(crate) fn start(program: &Path, dir: &Path, threads: u16) -> anyhow::Result<Threaded> {
        Primary::start(program, dir, 0, &["--io-threads", &threads.to_string()]).map(Threaded)
    }
}

impl Server for Threaded {
    fn leader(&self) -> anyhow::Result<(SocketAddr, Vec<u32>)> {
        self.0.leader()
    }

    fn wait_applied(&self) -> anyhow::Result<()> {
        self.0.wait_applied()
    }

    fn set_turn(&mut self, has_turn: bool) {
        let Threaded(Primary(servers)) = self;
        servers.iter_mut().for_each(if has_turn { Redis::resume } else { Redis::pause });
    }
}

/// A server that the user names, with the words of its command.
#[derive(Clone)]
pub(crate) struct NamedServer {
    pub(crate) name: String,
    words: Vec<String>,
}

impl std::str::FromStr for NamedServer {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<NamedServer, &'static str> {
        let (name, command) = text
            .split_once('=')
            .filter(|(name, command)| !name.contains(" -") && command.contains("{port}"))
            .ok_or("give NAME=COMMAND, with {port} in the command")?;
        Ok(NamedServer {
            name: name.to_owned(),
            words: command.split_whitespace().map(String::from).collect(),
        })
    }
}

/// A server of one process.
pub(crate) struct Single {
    address: SocketAddr,
    process: Process,
}

impl Single {
    /// Starts Kvrocks with a synced log and further flags, behind the `words` of a launcher.
    pub(crate) fn kvrocks(
        mut words: Vec<String>,
        program: &Path,
        dir: &Path,
        flags: &str,
    ) -> anyhow::Result<Single> {
        let usual = "--bind 127.0.0.1 --port {port} --rocksdb.write_options.sync yes --dir {dir}";
        words.push(program.display().to_string());
        words.extend(usual.split(' ').chain(flags.split_whitespace()).map(String::from));
        Single::named(&NamedServer { name: "kvrocks".into(), words }, dir, 1)
    }

    pub(crate) fn named(
        NamedServer { name, words }: &NamedServer,
        dir: &Path,
        cores: u16,
    ) -> anyhow::Result<Single> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)));
        let fill = |word: &String| {
            word.replace("{port}", &address.port().to_string())
                .replace("{cores}", &cores.to_string())
                .replace("{dir}", &dir.to_string_lossy())
                .into()
        };
        let spec = Spec {
            name: name.clone(),
            program: (&words[0]).into(),
            args: words[1..].iter().map(fill).collect(),
            log: dir.join("output.log"),
        };
        let process = Process::start(spec).map_err(Error::msg)?;
        let answers =
            || Client::connect(address, LEADERS_TIME).and_then(|mut client| client.line("PING")).is_ok();
        ensure!(comes_true(LEADERS_TIME, answers), process.explain("does not answer PING"));
        Ok(Single { address, process })
    }
}

impl Server for Single {
    fn leader(&self) -> anyhow::Result<(SocketAddr, Vec<u32>)> {
        Ok((self.address, vec![self.process.id()]))
    }

    fn wait_applied(&self) -> anyhow::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace;

    #[test]
    fn a_server_with_threads_stands_still_between_its_turns() {
        let Some(program) = testkit::needs::program("redis-server") else { return };
        let dir = testkit::process::data_dir().unwrap();
        let mut server = Threaded::start(&program, dir.path(), 2).unwrap();
        let (address, processes) = server.leader().unwrap();
        server.set_turn(false);
        let stands =
            || std::fs::read_to_string(format!("/proc/{}/stat", processes[0])).unwrap().contains(") T ");
        assert!(comes_true(APPLY_TIME, stands));
        server.set_turn(true);
        assert_eq!(keyspace::count(address).unwrap(), 0);
    }

    #[test]
    fn after_the_wait_all_replicas_have_the_writes_of_other_connections() {
        let Some(program) = testkit::needs::program("redis-server") else { return };
        let dir = testkit::process::data_dir().unwrap();
        let servers = Primary::start(&program, dir.path(), 2, &[]).unwrap();
        let mut client = Client::connect(servers.leader().unwrap().0, APPLY_TIME).unwrap();
        client.call(&[b"EVAL", b"for key = 1, 20000 do redis.call('SET', key, key) end", b"0"]).unwrap();
        servers.wait_applied().unwrap();
        let counts: Vec<u64> =
            servers.0.iter().map(|copy| keyspace::count(copy.address()).unwrap()).collect();
        assert_eq!(counts, [20_000; 3]);
    }
}
