//! [`ServeArgs`] for clap.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::{Kind, SETTINGS, ServeArgs, Setting};

const AFTER_HELP: &str = "Each setting can also be given as RINGRAFT_<NAME> in the environment, or as <name> in the file of --config;\n\
a flag wins over the environment, the environment over the file. A size in MIB may have a unit: 2gb, 2Gi.";

/// Flags that are no settings.
#[derive(Debug, Clone, Default, Args)]
struct OtherArgs {
    /// Settings file in TOML
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Check the settings and the files that they name, show where each value comes from, then end
    #[arg(long)]
    print_config: bool,
    /// End as on SIGTERM once standard input closes: a launcher's children die with it
    #[arg(long, hide = true)]
    until_stdin_closes: bool,
    /// The size of a log segment file in bytes: tests take small ones
    #[arg(long, hide = true, value_name = "BYTES")]
    segment_bytes: Option<u64>,
    /// The bytes that a shard's log may take: tests take few
    #[arg(long, hide = true, value_name = "BYTES")]
    log_bytes_max: Option<u64>,
}

impl Args for ServeArgs {
    fn augment_args(command: Command) -> Command {
        let command = SETTINGS.iter().fold(command, |command, setting| command.arg(arg(setting)));
        OtherArgs::augment_args(command).after_help(AFTER_HELP)
    }

    fn augment_args_for_update(command: Command) -> Command {
        ServeArgs::augment_args(command)
    }
}

impl FromArgMatches for ServeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<ServeArgs, clap::Error> {
        let mut args = ServeArgs::default();
        args.update_from_arg_matches(matches)?;
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let OtherArgs { config, print_config, until_stdin_closes, segment_bytes, log_bytes_max } =
            OtherArgs::from_arg_matches(matches)?;
        (self.config, self.print_config, self.until_stdin_closes) =
            (config, print_config, until_stdin_closes);
        (self.segment_bytes, self.log_bytes_max) = (segment_bytes, log_bytes_max);
        self.set(matches);
        Ok(())
    }
}

fn arg(setting: &Setting) -> Arg {
    let fallback = match setting.default.unwrap_or(setting.otherwise) {
        // The help does not say that a switch is off.
        "" | "false" => String::new(),
        text => format!(" [default: {text}]"),
    };
    let arg = Arg::new(setting.name)
        .long(setting.name.replace('_', "-"))
        .value_name(setting.value_name)
        .help(format!("{}{fallback}", setting.help.trim()));
    match setting.kind {
        Kind::Switch => arg.num_args(0..=1).default_missing_value("true"),
        _ => arg,
    }
}
