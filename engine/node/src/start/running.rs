//! A running node: its shard threads, started and stopped.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use raft::NodeId;
use runtime::{MailboxSender, ShardSpec, ShardThread, spawn_shard};

use super::recovering::gather;
use super::{Config, Prepared, open_data_dir, places, resolved};
use crate::access::Credentials;
use crate::app::Apps;
use crate::base::error::StartError;
use crate::base::fatal::Fatal;
use crate::base::health::Monitor;
use crate::data_dir::system_random;
use crate::directory::Directory;
use crate::directory::claim::Trust;
use crate::directory::metering::Metering;
use crate::observe::http::Pages;
use crate::shard::driver::{ShardStart, run};
use crate::shard::message::ShardMessage;
use crate::shard::settings::SharedDataDir;

/// One node of a cluster, running in this process. Dropping it stops it.
pub struct Running {
    /// The state that the shards share.
    pub directory: Arc<Directory>,
    /// How long a request may wait.
    pub deadline: Duration,
    /// Where it serves clients.
    pub client: Option<SocketAddr>,
    /// Where shard 0 listens for peers.
    pub peer: SocketAddr,
    /// The nodes that the settings list.
    pub listed: Vec<NodeId>,
    mailboxes: Vec<Arc<MailboxSender<ShardMessage>>>,
    threads: Vec<ShardThread>,
    pages: Option<Pages>,
    _monitor: Monitor,
    _data_dir: Arc<SharedDataDir>,
}

/// Checks the settings, and joins or restores as they ask.
fn complete(config: &mut Config) -> Result<Credentials, StartError> {
    super::joining::list_itself(&mut config.options)?;
    config.check()?;
    let credentials = Credentials::read(&config.options).map_err(StartError::Settings)?;
    super::unused::settings(config).iter().for_each(|words| tracing::warn!("{words}"));
    super::joining::join(config, &credentials).map_err(|error| StartError::Settings(error.to_string()))?;
    super::restoring::restore(config).map(|()| credentials)
}

impl Running {
    /// Starts a node, and returns once it has recovered. `make_apps` gets the number of groups, and the memory for their
    /// flushed keys.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(
        mut config: Config,
        make_apps: Box<dyn FnOnce(u32, u64) -> Apps>,
    ) -> Result<Running, StartError> {
        let credentials = complete(&mut config)?;
        super::resharding::on_real_disk(&config, |shards| check_ports(&config, shards))?;
        let data_dir = open_data_dir(&config, &mut system_random)?;
        let host = runtime::check_host(
            &config.options.data,
            usize::try_from(data_dir.identity().shards).unwrap_or(usize::MAX),
        )?;
        let prepared = Prepared::with(&config, credentials.clone(), data_dir, runtime::AddressMark::is_set)?;
        prepared.directory.address_book.begin_marking();
        super::joining::follow(&config.options, credentials, &prepared.directory);
        prepared.directory.limit_clients(host.clients_max);
        // Before the log is read, which may take a while: a liveness probe gets an answer meanwhile.
        let pages = resolved("http", config.options.http.as_ref())?.first().copied();
        let pages = pages.map(|address| serve_pages(address, &prepared.directory)).transpose()?;
        let clients = resolved("client", config.options.client.as_ref())?;
        let sentinels = resolved("sentinel", config.options.sentinel.as_ref())?;
        let (shards, peer, mut cpus) = (prepared.shards, prepared.peer, runtime::allowed_cpus());
        runtime::prefer_cpus_of_disk(&mut cpus, &config.options.data);
        let listed = config.listed()?.into_iter().map(|(node, _)| node).collect();
        config.fit(shards);
        let apps = make_apps(prepared.identity.groups, config.budget(shards).state_bytes);
        let machines = prepared.machines(&config, apps);
        let randomness = randomness()?;
        let monitor = monitor(&prepared.directory)?;
        let (ready, recovered) = mpsc::channel();
        let (mut threads, mut watched) = (Vec::new(), Vec::new());
        for shard in 0..shards {
            let settings = prepared.settings(shard, &config, randomness);
            let places = places(&config, &prepared.identity, &settings, shards);
            watched.push((places.log_dir.clone(), places.log_options.progress.clone()));
            let mut client_listeners = listen_for_clients(&config, &clients, shard)?;
            if shard == 0 {
                client_listeners.extend(listen_at_all(&sentinels, 0, "Sentinel clients")?);
            }
            let start = ShardStart {
                places,
                client_listeners,
                peer_listener: listen_for_peers(&config, peer, shard)?,
                machines: machines.clone(),
                fronts: Arc::clone(&prepared.fronts),
                fatal: Arc::clone(&config.fatal),
                ready: ready.clone(),
                settings,
            };
            let name = format!("ringraft-{}-{shard}", config.options.node);
            let spec =
                ShardSpec { name, cpu: cpu_for(shard, shards, &cpus).filter(|_| !config.shares_process) };
            threads.push(spawn_shard(spec, move |context| run(context, start))?);
        }
        drop(ready);
        let mailboxes = match gather(&recovered, &watched) {
            Ok(mailboxes) => mailboxes,
            Err(error) => return Err(end_failed_start(threads, error)),
        };
        if let Err(error) = prepared.data_dir.belongs_to(|| prepared.directory.machine.of_data()) {
            tracing::warn!(%error, "the data directory does not say whose it is before the next start");
        }
        connect_shards(&mailboxes);
        await_probation(&prepared.directory);
        Ok(Running {
            mailboxes,
            threads,
            directory: prepared.directory,
            deadline: config.options.deadline,
            client: clients.first().copied(),
            peer,
            pages,
            _monitor: monitor,
            listed,
            _data_dir: prepared.data_dir,
        })
    }

    /// The address of this node's HTTP pages.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.pages.as_ref()?.address()
    }

    /// Has every shard take a checkpoint of its groups and shorten its log, in the background.
    pub fn take_snapshots(&self) {
        for mailbox in &self.mailboxes {
            // A full mailbox is a busy shard: its log grows, and it will save by itself.
            let _full = mailbox.try_send(ShardMessage::TakeSnapshots);
        }
    }

    /// Hands leaderships over, stops every shard, and waits for them.
    ///
    /// # Errors
    /// A shard had panicked, or hangs.
    pub fn stop(&mut self) -> Result<(), Fatal> {
        let hung = |shard: u16| self.directory.shard(shard).health.hung();
        for (shard, mailbox) in (0..).zip(&self.mailboxes) {
            let mut message = ShardMessage::Shutdown;
            // A full mailbox drains unless its shard is dead, and then its thread has ended.
            while let Err(back) = mailbox.try_send(message) {
                let has_ended = self.directory.is_dead() || self.threads.iter().all(ShardThread::is_finished);
                if has_ended || hung(shard).is_some() {
                    break;
                }
                message = back;
                std::thread::yield_now();
            }
        }
        let mut result = Ok(());
        for (shard, thread) in (0..).zip(self.threads.drain(..)) {
            let ended = loop {
                match hung(shard) {
                    _ if thread.is_finished() => {
                        break thread.join().map_err(|panicked| Fatal::Panic(panicked.to_string()));
                    }
                    Some(doing) => break Err(Fatal::Hung { shard, doing: doing.to_string() }),
                    None => std::thread::park_timeout(Duration::from_millis(2)),
                }
            };
            result = result.and(ended);
        }
        if result.is_err() {
            self.directory.set_dead();
        }
        self.directory.shards.close_calls();
        result
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Err(fatal) = self.stop() {
            tracing::error!(%fatal, "the engine did not stop cleanly");
        }
    }
}

/// Waits while the node is on probation, so that a program's first calls do not run out of time.
fn await_probation(directory: &Directory) {
    while directory.trust() == Trust::OnProbation && !directory.is_dead() {
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

fn randomness() -> Result<[u8; 24], StartError> {
    let mut bytes = [0; 24];
    system_random(&mut bytes)
        .map(|()| bytes)
        .map_err(|error| StartError::Settings(format!("no randomness: {error}")))
}

fn monitor(directory: &Arc<Directory>) -> Result<Monitor, StartError> {
    let (watched, mut metering) = (Arc::downgrade(directory), Metering::default());
    let measure = move || watched.upgrade().iter().for_each(|directory| metering.measure(directory));
    Monitor::start(directory.shards.iter().map(|shard| Arc::clone(&shard.health)).collect(), measure)
        .map_err(|error| StartError::Settings(format!("no thread to watch the shards: {error}")))
}

/// Waits for the shards of a start that failed, which frees the directory and the ports. A panic replaces `error`.
fn end_failed_start(threads: Vec<ShardThread>, error: StartError) -> StartError {
    let ended = (0..).zip(threads).map(|(shard, thread)| (shard, thread.join()));
    let panicked = ended.filter_map(|(shard, result)| Some((shard, result.err()?.message))).last();
    panicked.map_or(error, |(shard, message)| {
        let reason = format!("it panicked while it recovered: {message}");
        StartError::Recovery { shard, reason, corrupt: false }
    })
}

fn serve_pages(address: SocketAddr, directory: &Arc<Directory>) -> Result<Pages, StartError> {
    let pages = Pages::serve(listen(address, 0, "pages")?, Arc::clone(directory));
    pages.map_err(|source| StartError::Bind { address, purpose: "pages", shard: 0, source })
}

/// Gives each shard the mailboxes of all.
fn connect_shards(mailboxes: &[Arc<MailboxSender<ShardMessage>>]) {
    for mailbox in mailboxes {
        let all = mailboxes.iter().map(|sender| MailboxSender::clone(sender)).collect();
        let _full = mailbox.try_send(ShardMessage::Mesh(all)); // the first message of an empty mailbox
    }
}

/// Checks that a node with this number of shards could listen.
fn check_ports(config: &Config, shards: u16) -> Result<(), StartError> {
    let addresses =
        crate::address_book::AddressBook::new(config.node(), config.listed()?, Arc::clone(&config.names));
    addresses.look_up_all();
    let (peer, clients) =
        (super::listening(config, &addresses)?, resolved("client", config.options.client.as_ref())?);
    (0..shards).try_for_each(|shard| {
        listen_for_clients(config, &clients, shard)
            .and_then(|_| listen_for_peers(config, peer, shard))
            .map(drop)
    })
}

fn listen_for_peers(
    config: &Config,
    base: SocketAddr,
    shard: u16,
) -> Result<Option<TcpListener>, StartError> {
    (!config.is_solitary).then(|| listen(base, shard, "peers")).transpose()
}

/// Binds a shard's client port, if it has one of its own.
fn listen_for_clients(
    config: &Config,
    addresses: &[SocketAddr],
    shard: u16,
) -> Result<Vec<TcpListener>, StartError> {
    let has_port = shard == 0 || config.options.has_client_port_per_shard();
    listen_at_all(if has_port { addresses } else { &[] }, shard, "clients")
}

/// Binds a shard's port at all addresses of one name. The first must succeed; the others are optional.
fn listen_at_all(
    addresses: &[SocketAddr],
    shard: u16,
    purpose: &'static str,
) -> Result<Vec<TcpListener>, StartError> {
    let mut listeners = Vec::new();
    for base in addresses {
        match listen(*base, shard, purpose) {
            Ok(listener) => listeners.push(listener),
            Err(error) if listeners.is_empty() => return Err(error),
            Err(error) => {
                tracing::info!("{error}: {purpose} are served at {} only", addresses[0])
            }
        }
    }
    Ok(listeners)
}

fn listen(base: SocketAddr, shard: u16, purpose: &'static str) -> Result<TcpListener, StartError> {
    let port = base.port().checked_add(shard);
    let port = port.ok_or_else(|| {
        StartError::Settings(format!("{purpose}: port {} + shard {shard} is no port", base.port()))
    })?;
    let address = SocketAddr::new(base.ip(), port);
    let deadline = Instant::now() + REBIND_FOR;
    loop {
        match runtime::bind(address) {
            Ok(listener) => return Ok(listener),
            // The kernel takes a killed process's ring apart after the process is gone, and its listeners with
            // it. The directory's lock is ours, so that process was an earlier start of this node.
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::park_timeout(Duration::from_millis(20));
            }
            Err(source) => return Err(StartError::Bind { address, purpose, shard, source }),
        }
    }
}

/// How long a start waits for an address that an earlier, killed start still holds.
const REBIND_FOR: Duration = Duration::from_secs(3);

/// The core that a shard is pinned to, if the node has a shard for each of `cpus`. Otherwise the kernel places the
/// shards, as nodes that share a machine would all pick its first cores.
fn cpu_for(shard: u16, shards: u16, cpus: &[usize]) -> Option<usize> {
    (shards > 1 && usize::from(shards) == cpus.len()).then(|| cpus[usize::from(shard)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_has_the_whole_machine_ties_its_shards_to_cores() {
        assert_eq!([0, 1].map(|shard| cpu_for(shard, 2, &[4, 6])), [Some(4), Some(6)]);
        assert_eq!([0, 1].map(|shard| cpu_for(shard, 2, &[0, 1, 2, 3])), [None; 2]);
        assert_eq!(cpu_for(0, 1, &[0]), None);
    }
}
