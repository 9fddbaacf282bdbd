//! `ringraft serve`: runs one node through the library's public API.

use crate::arguments::settings::{Options, ServeArgs};
use crate::process::ready::Ready;
use crate::process::signals::Ending;
use crate::process::{logging, service_manager};
use embed::{Builder, Engine, Fatal, Redirect, StartError};
use node::access::Credentials;
use node::balance::Wish;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::output;

/// Runs one node until SIGTERM or SIGINT.
///
/// # Errors
/// Usage errors before anything is touched; [`Exit::Unavailable`] when the machine lacks something;
/// [`Exit::Corruption`] when acknowledged data is damaged; else [`Exit::Failed`].
pub fn run(args: &ServeArgs) -> Result<(), Failure> {
    run_as_told(args, &Beside::default())
}

/// The flags that all commands share, as far as they concern `serve`.
#[derive(Default)]
pub(super) struct Beside {
    /// The flags that ask for TLS as tools do: `--tls`, `--tls-ca` or `--tls-name`.
    pub(super) tls_flags: Vec<&'static str>,
    /// What is wrong with `--log`.
    pub(super) log: Option<String>,
    /// How a node with `--join` gets in.
    pub(super) login: tool::connection::access::AccessArgs,
}

impl Beside {
    /// Refuses flags without effect on a new node. An existing node only gets warnings, as it has started with them.
    fn check(&self, options: &Options) -> Result<(), Failure> {
        let mut doubts: Vec<String> = self.log.iter().cloned().collect();
        let data = node::base::address::without_login(&options.data.to_string_lossy());
        doubts.extend(
            crate::arguments::places::doubt(&options.data)
                .map(|why| format!("the data directory {data} {why}")),
        );
        for flag in self.tls_flags.iter().filter(|_| options.join.is_none()) {
            let advice = match *flag {
                "--tls" if options.tls_only => continue,
                "--tls" if options.tls_cert.is_some() => {
                    "with --tls-cert a node serves TLS beside plain RESP, and --tls-only refuses the latter"
                }
                "--tls-ca" if options.tls_cert.is_some() => {
                    "--tls-client-ca has a node check the certificates of clients"
                }
                _ if options.tls_cert.is_some() => "leave it out",
                _ => "this node serves WITHOUT TLS until it is given --tls-cert and --tls-key",
            };
            doubts.push(format!(
                "{flag} is for tools that connect to a cluster, and has no effect on a node: {advice}"
            ));
        }
        if !doubts.is_empty() && node::data_dir::is_new(&options.data) {
            return Err(Failure::usage(doubts.join("\n")));
        }
        doubts.iter().for_each(|doubt| eprintln!("ringraft: warning: {doubt}"));
        Ok(())
    }
}

/// [`run`] with the flags that all commands share.
pub(super) fn run_as_told(args: &ServeArgs, beside: &Beside) -> Result<(), Failure> {
    let args = &crate::arguments::implied::complete(args)?;
    let args = &crate::cluster::join::complete(args, &beside.login, |options| beside.check(options))?;
    let (options, layers) = Options::load(args).exit(Exit::Usage)?;
    beside.check(&options)?;
    if args.print_config {
        Credentials::read(&options).map_err(Failure::usage)?;
        return output::print(layers.to_string().trim_end());
    }
    // Signals are caught before the first thread starts, so that none of them ends the process half-way.
    let ending = Ending::new(args.until_stdin_closes).map_err(Failure::failed)?;
    runtime::end_on_sigbus(Exit::FatalIo as i32).map_err(Failure::failed)?;
    runtime::raise_descriptor_limit();
    runtime::spare_small_memory();
    let engine = start(args, &options)?;
    output::print(ready_line(&options, &engine)?)?;
    service_manager::report_during(&engine, || ending.wait()).map_err(Failure::failed)?;
    tracing::info!("stopping: handing leaderships over");
    engine.shutdown().map_err(Failure::failed)
}

fn start(args: &ServeArgs, options: &Options) -> Result<Engine, Failure> {
    let mut builder = sized(args, options.clone().into());
    // One group holds all keys, so that a command on several keys is one entry of one log, as atomic as in Redis.
    // A node that joins takes the cluster's number.
    if options.redirect == Redirect::Proxy || options.join.is_some() {
        builder = builder.groups_if_new(1);
    }
    let balances = options.redirect == Redirect::Proxy && options.groups.is_none();
    builder = builder.wish(if balances { Wish::BalanceIfNew } else { Wish::Advice }).default_replicas();
    let builder = builder.on_fatal(|fatal| {
        // A removal and a second start are no faults.
        logging::say_last(&match fatal {
            Fatal::NoMember(_) => fatal.to_string(),
            Fatal::OtherGroups(groups) => {
                format!("the cluster has {groups} groups, so this node starts again to join it")
            }
            _ => format!("fatal: {fatal}"),
        });
        logging::flush();
        if let Fatal::OtherGroups(_) = fatal {
            start_again();
        }
        std::process::exit(fatal.exit_code());
    });
    builder.start_kv().map_err(|error| Failure::new(exit_code(&error), error))
}

/// Replaces this process with a new start of this program.
fn start_again() {
    use std::os::unix::process::CommandExt;
    if let Ok(program) = std::env::current_exe() {
        let error = std::process::Command::new(program).args(std::env::args_os().skip(1)).exec();
        eprintln!("ringraft: cannot start again: {error}");
    }
}

/// Applies the log sizes that tests choose.
fn sized(args: &ServeArgs, mut builder: Builder) -> Builder {
    if let Some(bytes) = args.segment_bytes {
        builder = builder.segment_bytes(bytes);
    }
    if let Some(bytes) = args.log_bytes_max {
        builder = builder.log_bytes_max(bytes);
    }
    builder
}

fn exit_code(error: &StartError) -> Exit {
    match error {
        StartError::Settings(_) | StartError::DataDir(_) => Exit::Usage,
        StartError::Host(_) | StartError::Bind { .. } => Exit::Unavailable,
        StartError::Recovery { corrupt: true, .. } => Exit::Corruption,
        _ => Exit::Failed,
    }
}

fn ready_line(options: &Options, engine: &Engine) -> Result<String, Failure> {
    let ready = Ready {
        node: options.node,
        client: engine.client_address().ok_or_else(|| Failure::failed("no client address"))?,
        peer: engine.peer_address(),
        shards: u32::from(engine.shards()),
        groups: engine.groups(),
        pid: std::process::id(),
    };
    Ok(ready.to_string())
}
