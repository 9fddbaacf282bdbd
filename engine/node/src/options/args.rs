//! The flags of `ringraft serve`: one for each setting, and a few that are not settings.

use std::path::{Path, PathBuf};

use super::{FLAGS, Given, Layers, Options, SETTINGS, ServeArgs, SettingsError};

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

            #[cfg(any(test, feature = "clap"))]
            pub(crate) fn set(&mut self, matches: &clap::ArgMatches) {
                $( if let Some(text) = matches.get_one::<String>(stringify!($name)) {
                    self.$name = Some(text.clone());
                } )*
            }
        }
    };
}
pub(super) use serve_args;

impl Layers {
    /// Layers flags, this process's environment, the settings file and the defaults. No value is parsed yet.
    ///
    /// # Errors
    /// The settings file cannot be read, or is wrong.
    pub fn load(args: &ServeArgs) -> Result<Layers, SettingsError> {
        let environment = |name: &str| std::env::var(name).ok();
        let config = args.config.clone().or_else(|| environment("RINGRAFT_CONFIG").map(PathBuf::from));
        let text = config.as_deref().map(|path| {
            super::read_text(path)
                .map_err(|error| SettingsError::new(format!("cannot read {}: {error}", path.display())))
        });
        let text = text.transpose()?;
        Layers::resolve(SETTINGS, &args.flags(), environment, config.as_deref().zip(text.as_deref()))
    }
}

impl Options {
    /// Layers flags, this process's environment, the settings file and the defaults, and checks the result.
    ///
    /// # Errors
    /// A sentence that names the setting, and the file, variable or flag at fault. The caller ends with
    /// the exit code for wrong usage.
    pub fn load(args: &ServeArgs) -> Result<(Options, Layers), SettingsError> {
        Options::checked(Layers::load(args)?)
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
        Options::checked(Layers::resolve(SETTINGS, &args.flags(), environment, file)?)
    }

    fn checked(mut layers: Layers) -> Result<(Options, Layers), SettingsError> {
        layers.fall_back("transfer_max_mib_per_second", "transfer_mib_per_second", "256");
        let options = Options::from_layers(&layers)?;
        let shards = crate::data_dir::shards_of(&options.data, options.shards);
        let is_advertised = options.advertise.is_some();
        let given = Given { options: &options, names: FLAGS, is_advertised, shards };
        given.check().map_err(SettingsError::new)?;
        options.check_reach("--secret-file", "give --insecure").map_err(SettingsError::new)?;
        Ok((options, layers))
    }
}
