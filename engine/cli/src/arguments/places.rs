//! Detects paths that are given as a local directory but probably mean something else.

use std::path::Path;

/// The reason why `path` is probably not meant as a local directory, as the end of a sentence.
pub(crate) fn doubt(path: &Path) -> Option<&'static str> {
    let text = path.to_string_lossy();
    let first = text.split('/').next().unwrap_or_default();
    let is_remote =
        first.ends_with(':') && text.len() > first.len() || first.contains('@') && first.contains(':');
    if is_remote {
        Some(
            "names a place elsewhere: write here, and copy it there. Begin with ./ if it is a directory here",
        )
    } else if first == "~" {
        Some("begins with a ~ that no shell has replaced: write the whole path")
    } else {
        None
    }
}

/// The directory of a file.
pub(crate) fn folder(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_hosts_and_a_tilde_are_doubted() {
        let is_doubted = |name: &&str| doubt(Path::new(name)).is_some();
        assert!(["s3://b/x", "gs://b", "db:/srv", "ann@db:data", "~", "~/data"].iter().all(is_doubted));
        assert!(!["data", "/srv/a:b", "./db@08:00", "~data", "08:00"].iter().any(is_doubted));
    }
}
