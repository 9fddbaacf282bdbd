//! The form of `--help`: headings, examples, and only the shared flags that a command uses. Man pages and completions are made of it too.

use std::path::PathBuf;

use clap::{Arg, Command, Parser};
use tool::terminal::exit::{Exit, ExitContext, Failure};

/// The headings of a command. Each holds from the flag that it names to the next heading's, in the order of their definitions.
const HEADINGS: [(&str, &[(&str, &str)]); 2] = [
    (
        "serve",
        &[
            ("node", "The node and its cluster"),
            ("peer_listen", "Addresses"),
            ("shards", "Groups and replicas"),
            ("redirect", "Requests"),
            ("snapshot_after_mib", "Memory and disk"),
            ("password", "Security"),
            ("config", "Settings file"),
        ],
    ),
    (
        "bench",
        &[
            ("target", "Servers"),
            ("ycsb", "Commands"),
            ("cluster", "The load"),
            ("verify", "Results"),
            ("arrival", "The load"),
            ("sweep", "Finding the highest rate"),
            ("random_values", "Values"),
            ("shares", "Commands"),
            ("runs", "Results"),
            ("key_prefix", "Several machines"),
        ],
    ),
];

/// The examples of each command.
const EXAMPLES: [(&str, &[&str]); 19] = [
    ("ringraft", &["serve", "demo", "status --target 10.0.0.1:6101"]),
    (
        "serve",
        &[
            "serve",
            "serve --node 1 --data /var/lib/ringraft --cluster 1=10.0.0.1:7101,2=10.0.0.2:7101,3=10.0.0.3:7101 --client 10.0.0.1:6101 --secret-file secret --password-file password",
            "serve --join 10.0.0.1:7101 --data /var/lib/ringraft --client 10.0.0.4:6101 --secret-file secret",
        ],
    ),
    (
        "bench",
        &[
            "bench --load --connections 64 --pipeline 16",
            "bench --rate 10000 --versus redis=127.0.0.1:6379 --report report.html",
            "bench --value 100 --value-max 4KiB --compressible 50 --runs 5",
            "bench --merge one.json two.json --report report.html",
        ],
    ),
    ("demo", &["demo", "demo --grow"]),
    ("dev", &["dev --nodes 5 --dir try"]),
    ("status", &["status --target 10.0.0.1:6101", "status --may-stop 2 --wait 10m"]),
    ("member", &["member ls", "member add 4=10.0.0.4:7101 --wait 10m", "member remove 2 --wait 1h"]),
    ("transfer", &["transfer --group 1 --to 3"]),
    ("upgrade", &["upgrade", "upgrade --to 5"]),
    ("backup", &["backup --out /backup/monday", "backup --out - | gzip > monday.tgz"]),
    (
        "restore",
        &["restore --from /backup/monday --check", "restore --from monday.tgz --target 10.0.9.1:6101"],
    ),
    ("log", &["log verify --data /var/lib/ringraft"]),
    ("snapshot", &["snapshot take --wait 1m", "snapshot ls --data /var/lib/ringraft"]),
    ("import", &["import dump.rdb", "import --from redis://10.0.0.9:6379"]),
    ("export", &["export --for redis --out dump.rdb"]),
    ("group", &["group ls", "group split 1 --wait 10m"]),
    ("password", &["password --password-file old --new-file new"]),
    ("balance", &["balance status", "balance replicas 5"]),
    (
        "doctor",
        &[
            "doctor --data /var/lib/ringraft",
            "doctor --config /etc/ringraft/ringraft.toml --target 10.0.0.1:6101",
        ],
    ),
];

/// The shared flags that `dev` passes on to its nodes.
const OF_DEV: [&str; 3] = ["password", "password_file", "tls"];

/// Print the completions for a shell
#[derive(Debug, Parser)]
#[command(
    name = "completions",
    after_help = "Example:\n  ringraft completions bash > /etc/bash_completion.d/ringraft"
)]
pub(crate) struct CompletionsArgs {
    /// The shell
    shell: clap_complete::Shell,
}

/// Write the man pages of all commands into a directory
#[derive(Debug, Parser)]
#[command(name = "man", after_help = "Example:\n  ringraft man /usr/local/share/man/man1")]
pub(crate) struct ManArgs {
    /// The directory, which is created if it does not exist
    dir: PathBuf,
}

/// Gives all commands their headings and examples.
pub(crate) fn arrange(root: Command) -> Command {
    let root = root.mut_args(|arg| {
        let heading = if is_of_log(&arg) { "Logs" } else { "Login and TLS" };
        arg.help_heading(heading)
    });
    let shared = Vec::from_iter(root.get_arguments().cloned());
    with_examples(root).mut_subcommands(|command| with_shared(with_examples(with_headings(command)), &shared))
}

fn is_of_log(arg: &Arg) -> bool {
    arg.get_id().as_str().starts_with("log")
}

fn with_headings(command: Command) -> Command {
    let Some((_, headings)) = HEADINGS.iter().find(|(name, _)| *name == command.get_name()) else {
        return command;
    };
    let mut current = None;
    command.mut_args(|arg| {
        current =
            headings.iter().find(|(first, _)| arg.get_id() == first).map(|(_, heading)| *heading).or(current);
        arg.help_heading(current)
    })
}

fn with_examples(command: Command) -> Command {
    let Some((_, examples)) = EXAMPLES.iter().find(|(name, _)| *name == command.get_name()) else {
        return command;
    };
    let before = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    let lines = examples.iter().fold(String::new(), |lines, example| lines + "\n  ringraft " + example);
    command.after_help(format!("{before}Examples:{lines}"))
}

/// Puts the shared flags behind a command's own. Those that mean nothing there are still accepted, and hidden.
fn with_shared(command: Command, shared: &[Arg]) -> Command {
    let has = |command: &Command, id: &str| command.get_arguments().any(|own| own.get_id() == id);
    let (connects, is_dev) = (has(&command, "target"), command.get_name() == "dev");
    let lacking =
        Vec::from_iter(shared.iter().filter(|arg| !has(&command, arg.get_id().as_str())).map(|arg| {
            let is_used = connects || is_of_log(arg) || is_dev && OF_DEV.contains(&arg.get_id().as_str());
            arg.clone().hide(!is_used)
        }));
    command.mut_subcommands(|inner| with_shared(inner, shared)).args(lacking)
}

/// Runs `ringraft completions`.
pub(crate) fn print_completions(mut root: Command, args: &CompletionsArgs) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut root, "ringraft", &mut script);
    tool::terminal::output::print(String::from_utf8_lossy(&script).trim_end())
}

/// Runs `ringraft man`.
pub(crate) fn write_man_pages(root: Command, ManArgs { dir }: &ManArgs) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(root, dir));
    written.map_err(|error| anyhow::Error::new(error).context(dir.display().to_string())).exit(Exit::Failed)
}

#[cfg(test)]
pub(crate) fn examples() -> impl Iterator<Item = &'static str> {
    EXAMPLES.iter().flat_map(|(_, examples)| examples.iter().copied())
}
