//! The start of a node whose directory is made from a backup.

use super::Config;
use crate::backup::source::Source;
use crate::base::error::StartError;
use crate::data_dir::{Identity, Restoring};

/// Restores the directory if the settings ask for that and it has not happened yet. Refuses a start that would lose restored data.
pub(super) fn restore(config: &Config) -> Result<(), StartError> {
    let (data, unusable) =
        (&config.options.data, |error: &dyn ToString| StartError::DataDir(error.to_string()));
    match (Restoring::read(data).map_err(|error| unusable(&error))?, &config.restore_from) {
        (None, None) => Ok(()),
        (Some(Restoring::Begun), None) => {
            Err(unusable(&format!("{}: a restore into it did not end: restore again", data.display())))
        }
        (Some(Restoring::Done), _) => match Identity::read(data).map_err(|error| unusable(&error))? {
            Some(identity) if identity.cluster.is_none() => check_founding(config, identity.groups),
            _ => {
                if let Some(from) = &config.restore_from {
                    tracing::info!(from = %from.display(), "restores nothing, as this directory has been restored before");
                }
                Ok(())
            }
        },
        (_, Some(from)) => {
            let source = Source::open(from).map_err(|error| unusable(&error))?;
            check_founding(config, source.group_count)?;
            match (&source.machine, config.machine.clone().of_program()) {
                (Some(stored), _) => {
                    config.machine.check_against(stored, from).map_err(|error| unusable(&error))?
                }
                (None, Some(_)) => {
                    return Err(unusable(&format!(
                        "{} holds the keys of Redis, not the data of {}",
                        from.display(),
                        config.machine
                    )));
                }
                (None, None) => {}
            }
            source.notes.iter().for_each(|note| tracing::warn!("{note}"));
            crate::backup::seed(source, data, config.node(), config.shards())
                .map_err(|error| unusable(&error))
        }
    }
}

fn check_founding(config: &Config, groups: u32) -> Result<(), StartError> {
    match config.options.groups {
        Some(wanted) if wanted != groups => Err(StartError::Settings(format!("groups is {wanted}, and the restored data has {groups}"))),
        _ if config.options.cluster.len() > 1 => Err(StartError::Settings(
            "restored data begins as a cluster of one: list only this node for its first start, then add the others as members, \
             with empty directories"
                .to_owned(),
        )),
        _ => Ok(()),
    }
}
