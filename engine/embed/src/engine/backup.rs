//! A backup through the library.

use std::path::Path;
use std::sync::Arc;

use node::backup::BackupError;
use node::operators::backup::Backup;

use super::{Engine, in_thread};

impl Engine {
    /// Writes a backup into a directory that is empty or missing, while the cluster serves. It has every command that was
    /// acknowledged before the call, and is durable and verified when this ends. Several groups are not of the same moment,
    /// unless they are the ranges of a [growing map](Engine::grow_map).
    ///
    /// It is the backup that `ringraft backup` makes, and [`Builder::restore_from`](crate::Builder::restore_from) restores it.
    ///
    /// # Errors
    /// See [`BackupError`]. The directory then has no `backup.toml`, and no restore takes it.
    pub fn backup<P: AsRef<Path>>(
        &self,
        dir: P,
    ) -> impl Future<Output = Result<(), BackupError>> + Send + use<P> {
        let (link, dir) = (Arc::clone(&self.link), dir.as_ref().to_owned());
        in_thread("ringraft-backup", move || {
            Backup { directory: &link.directory, timeout: link.deadline }.write(&dir)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use client::{Map, wait};
    use node::backup::catalog::Catalog;
    use node::backup::check_spread_map;

    use super::*;
    use crate::LocalCluster;

    #[test]
    fn a_backup_is_refused_if_its_spread_map_begins_to_grow_meanwhile() {
        let (dir, timeout) = (tempfile::tempdir().unwrap(), Duration::from_secs(60));
        let cluster = LocalCluster::new(1, |node| node.groups(2).deadline(timeout), Map::machine).unwrap();
        let engine = cluster.node(1);
        engine.ready_blocking(timeout).unwrap();
        let map = Map::spread([("", 1), ("m", 2)].map(|(key, id)| (key.into(), engine.group(id).unwrap())));
        wait(map.load([("a", ""), ("z", "")])).unwrap();
        let grow = |_| {
            wait(engine.grow_spread_map(&map)).unwrap();
            Ok(())
        };
        let backup = Backup { directory: &engine.link.directory, timeout };
        let [amid, after] = ["amid", "after"].map(|name| dir.path().join(name));
        assert!(matches!(backup.write_within(&amid, &grow), Err(BackupError::Unavailable(_))));
        assert!(Catalog::read(&amid).is_err());

        // The groups become ranges before the table says so. A backup of that time lists no ranges.
        backup.write(&after).unwrap();
        let catalog = Catalog::read(&after).unwrap();
        assert_eq!(check_spread_map(&catalog, &after), Ok(()));
        let refusal = check_spread_map(&Catalog { map: None, ..catalog }, &after).unwrap_err();
        assert!(refusal.to_string().contains("has begun to grow during the backup"), "{refusal}");
    }
}
