//! The flags of `ringraft serve`: one for each setting, and a few that are none.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::{FLAGS, Given, Kind, Layers, Options, SETTINGS, ServeArgs, Setting, SettingsError};
use crate::address::Address;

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

/// [`ServeArgs`] with a field for each setting.
macro_rules! serve_args {
    ($($name:ident)*) => {
        /// Flags of `ringraft serve`. Values stay text here: they are parsed after all layers are merged, so that
        /// an error can say which layer it came from.
        #[derive(Debug, Clone, Default)]
        pub struct ServeArgs {
            $( #[doc = concat!("`--", stringify!($name), "`, with hyphens.")] pub $name: Option<String>, )*
            /// Settings file in TOML.
            pub config: Option<std::path::PathBuf>,
            /// Show the settings and where each value comes from, then end.
            pub print_config: bool,
            /// End as on SIGTERM once standard input closes.
            pub until_stdin_closes: bool,
            /// The size of a log segment file in bytes.
            pub segment_bytes: Option<u64>,
            /// The bytes that a shard's log may take.
            pub log_bytes_max: Option<u64>,
        }

        impl ServeArgs {
            /// The flags as the topmost layer of [`SETTINGS`].
            pub(crate) fn flags(&self) -> Vec<(&'static str, Option<String>)> {
                vec![$((stringify!($name), self.$name.clone())),*]
            }

            pub(crate) fn set(&mut self, matches: &clap::ArgMatches) {
                $( if let Some(text) = matches.get_one::<String>(stringify!($name)) {
                    self.$name = Some(text.clone());
                } )*
            }
        }
    };
}
pub(super) use serve_args;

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

impl Options {
    /// Layers flags, this process's environment, the settings file and the defaults, and checks the result.
    ///
    /// # Errors
    /// A sentence that names the setting, and the file, variable or flag at fault. The caller ends with
    /// [`Exit::Usage`](crate::cli::Exit::Usage).
    pub fn load(args: &ServeArgs) -> Result<(Options, Layers), SettingsError> {
        let environment = |name: &str| std::env::var(name).ok();
        let config = args.config.clone().or_else(|| environment("RINGRAFT_CONFIG").map(PathBuf::from));
        let text = config.as_deref().map(|path| {
            super::read_text(path)
                .map_err(|error| SettingsError::new(format!("cannot read {}: {error}", path.display())))
        });
        let text = text.transpose()?;
        let file = config.as_deref().zip(text.as_deref());
        Options::resolve(args, environment, file)
    }

    /// [`Options::load`] with the environment and the file handed in.
    ///
    /// # Errors
    /// As [`Options::load`].
    pub fn resolve(
        args: &ServeArgs,
        environment: impl Fn(&str) -> Option<String>,
        file: Option<(&Path, &str)>,
    ) -> Result<(Options, Layers), SettingsError> {
        let layers = Layers::resolve(SETTINGS, &args.flags(), environment, file)?;
        let options = Options::from_layers(&layers)?;
        let shards = crate::node::shards_of(&options.data, options.shards);
        let is_advertised = options.advertise.is_some();
        let given = Given { options: &options, names: FLAGS, is_advertised, shards };
        given.check().map_err(SettingsError::new)?;
        options.check_reach()?;
        Ok((options, layers))
    }

    /// Refuses addresses for peers that other hosts reach, unless peers prove themselves. Without a password clients are served on this
    /// machine alone.
    fn check_reach(&self) -> Result<(), SettingsError> {
        let members = self.cluster.iter().map(|member| ("cluster", &member.address));
        let own = self.peer_listen.iter().map(|address| ("peer_listen", address));
        let is_proven = self.insecure || self.secret.is_some() || self.secret_file.is_some();
        let open = |(_, address): &(&str, &Address)| !is_proven && !address.is_loopback();
        match own.chain(members).find(open) {
            None => Ok(()),
            Some((name, address)) => Err(SettingsError::new(format!(
                "{name} {address} can be reached from other hosts, and whoever reaches it could be a node of the cluster: give all \
                 nodes the same --secret-file, or keep the address behind a firewall and give --insecure"
            ))),
        }
    }
}
