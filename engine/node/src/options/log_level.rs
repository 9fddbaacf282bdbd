//! The level of the process's log under Redis's names, for `--log` and for `CONFIG SET loglevel`.

use std::sync::{Mutex, PoisonError};

/// Redis's names, and the filters that they stand for.
const LEVELS: [(&str, &str); 5] =
    [("debug", "debug"), ("verbose", "debug"), ("notice", "info"), ("warning", "warn"), ("nothing", "off")];

/// `None` in a program that embeds the engine: the log is that program's.
static OF_PROCESS: Mutex<Option<LogLevel>> = Mutex::new(None);

/// The current log level, and the function that changes it.
pub struct LogLevel {
    name: &'static str,
    change: Box<dyn Fn(&str) + Send>,
}

impl LogLevel {
    /// The filter for one of Redis's names.
    pub fn filter_of(name: &str) -> Option<&'static str> {
        LEVELS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, filter)| *filter)
    }

    /// Registers the process's log level `name`, and the function `change` that sets another filter.
    pub fn install(name: &'static str, change: impl Fn(&str) + Send + 'static) {
        *OF_PROCESS.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(LogLevel { name, change: Box::new(change) });
    }

    /// Redis's name of the level.
    pub fn name() -> &'static str {
        OF_PROCESS
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .as_ref()
            .map_or("notice", |level| level.name)
    }

    /// Changes the level until the process ends.
    pub fn set(name: &[u8]) -> Result<(), &'static str> {
        let found = LEVELS.iter().find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name));
        let (name, filter) = found
            .ok_or("argument(s) must be one of the following: debug, verbose, notice, warning, nothing")?;
        let mut level = OF_PROCESS.lock().unwrap_or_else(PoisonError::into_inner);
        let level = level.as_mut().ok_or("the program that embeds this node decides what is logged")?;
        (level.change)(filter);
        level.name = name;
        Ok(())
    }
}
