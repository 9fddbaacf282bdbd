//! A durable map in a directory.

use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::Map;
use node::base::error::StartError;

use super::{Builder, Engine, ReadyError, in_thread};

/// With one node a call can only wait for the disk, so it is not given up soon.
const DEADLINE: Duration = Duration::from_secs(60);
/// The replay of the log takes far less than this.
const READY_WITHIN: Duration = Duration::from_secs(300);

/// A [`Map`] with a node of its own, which opens no port. It has all methods of the map, and is cheap to clone. Dropping the last
/// clone closes it.
///
/// To replicate it later, start the same directory with [`Engine::embedded`] as node 1, and let other nodes [join](Builder::join).
#[derive(Clone, Debug)]
pub struct Database {
    map: Map,
    engine: Arc<Engine>,
}

/// Why a [`Database`] was not opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Its node did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// Its node has started, but does not serve.
    #[error(transparent)]
    Ready(#[from] ReadyError),
}

impl Database {
    /// Opens the map in a directory, and creates both if they do not exist. It blocks while the log is replayed.
    ///
    /// # Errors
    /// [`OpenError`], for example if the directory is open already.
    pub fn open(dir: impl AsRef<Path>) -> Result<Database, OpenError> {
        Database::open_with(dir, |node| node)
    }

    /// [`Database::open`] for tasks.
    ///
    /// # Errors
    /// As [`Database::open`].
    pub async fn open_async(dir: impl AsRef<Path>) -> Result<Database, OpenError> {
        let dir = dir.as_ref().to_path_buf();
        in_thread("ringraft-start", move || Database::open(dir)).await
    }

    /// [`Database::open`] with other settings of the node, such as its memory, its pages or a backup to restore.
    ///
    /// # Errors
    /// As [`Database::open`].
    pub fn open_with(
        dir: impl AsRef<Path>,
        settings: impl FnOnce(Builder) -> Builder,
    ) -> Result<Database, OpenError> {
        let node = settings(Builder::solitary(dir.as_ref().to_path_buf()).deadline(DEADLINE));
        let options = &node.as_ref().options;
        if options.cluster.len() != 1 || options.join.is_some() {
            return Err(StartError::Settings(
                "a Database has no peers: start its directory with Engine::embedded".to_owned(),
            )
            .into());
        }
        let engine = node.start(Map::machine)?;
        engine.ready_blocking(READY_WITHIN)?;
        Ok(Database { map: engine.map().expect("it was started with the map"), engine: Arc::new(engine) })
    }

    /// Its node, for backups and metrics.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }
}

impl Deref for Database {
    type Target = Map;

    fn deref(&self) -> &Map {
        &self.map
    }
}
