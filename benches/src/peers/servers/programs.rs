//! The peers' programs: their pinned versions, their installation, and the versions that they report.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use testkit::process::{find_program, find_ringraft};

/// A program of a package of conda-forge.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Peer {
    pub(crate) name: &'static str,
    program: &'static str,
    package: &'static str,
    version: &'static str,
}

pub(crate) const REDIS: Peer = Peer::pinned("Redis", "redis-server", "8.8.0");
pub(crate) const VALKEY: Peer = Peer::pinned("Valkey", "valkey-server", "9.1.0");
pub(crate) const KVROCKS: Peer = Peer::pinned("Kvrocks", "kvrocks", "2.14.0");
pub(crate) const ETCD: Peer = Peer::pinned("etcd", "etcd", "3.4.16");
pub(crate) const BENCHMARK: Peer = Peer { name: "redis-benchmark", program: "redis-benchmark", ..REDIS };

impl Peer {
    const fn pinned(name: &'static str, package: &'static str, version: &'static str) -> Peer {
        Peer { name, program: package, package, version }
    }

    /// The pinned program below `dir`. If it is missing, it is installed there or else sought in `$PATH`.
    fn find(self, dir: &Path, installs: bool) -> anyhow::Result<Option<PathBuf>> {
        let prefix = std::path::absolute(dir)?.join(format!("{}-{}", self.package, self.version));
        let program = prefix.join("bin").join(self.program);
        if program.is_file() {
            return Ok(Some(program));
        }
        if !installs {
            return Ok(find_program(self.program));
        }
        let package = format!("{}=={}", self.package, self.version);
        eprintln!("installing {package} in {}", prefix.display());
        let status = Command::new("micromamba")
            .args(["create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge", "--prefix"])
            .arg(prefix)
            .arg(&package)
            .stdout(std::io::stderr())
            .status()
            .with_context(|| {
                format!("micromamba is needed for {package}; --quick takes the installed peers")
            })?;
        ensure!(status.success(), "micromamba did not install {package}: {status}");
        Ok(Some(program))
    }
}

/// The programs of a run.
pub(crate) struct Programs {
    paths: BTreeMap<Peer, PathBuf>,
    versions: Vec<String>,
}

impl Programs {
    /// Finds ringraft and the `wanted` peers. Only servers may be missing, and only if nothing is installed.
    pub(crate) fn find(
        dir: &Path,
        wanted: impl Iterator<Item = &'static Peer>,
        installs: bool,
    ) -> anyhow::Result<Programs> {
        let server = find_ringraft().map_err(anyhow::Error::msg)?;
        let commit = commit(&server).unwrap_or_else(|| "unknown".to_owned());
        let build = server.parent().and_then(Path::file_name).unwrap_or_default().display();
        let ours = format!("ringraft {} (commit {commit}, build `{build}`)", version(&server)?);
        let mut programs = Programs { paths: BTreeMap::new(), versions: vec![ours] };
        for peer in wanted.copied().collect::<BTreeSet<_>>() {
            let path = peer.find(dir, installs)?;
            ensure!(
                path.is_some() || peer != BENCHMARK,
                "redis-benchmark is not installed (Debian: redis-tools)"
            );
            let version = path.as_deref().map(version).transpose()?;
            programs.versions.push(format!(
                "{} {}",
                peer.name,
                version.as_deref().unwrap_or("(not installed)")
            ));
            programs.paths.extend(path.map(|path| (peer, path)));
        }
        Ok(programs)
    }

    pub(crate) fn path(&self, peer: Peer) -> Option<&Path> {
        self.paths.get(&peer).map(PathBuf::as_path)
    }

    /// A sentence with all versions.
    pub(crate) fn describe(&self) -> String {
        format!("The versions are {}.", self.versions.join(", "))
    }
}

fn version(program: &Path) -> anyhow::Result<String> {
    let output =
        Command::new(program).arg("--version").output().with_context(|| program.display().to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    let found = version_in(&text)
        .with_context(|| format!("{} names no version: {text}{errors}", program.display()))?;
    Ok(found.to_owned())
}

/// The commit of the checkout in which a program lies, with `-dirty` if that has changed files.
fn commit(program: &Path) -> Option<String> {
    let mut git = Command::new("git");
    git.arg("-C").arg(program.parent()?).args([
        "describe",
        "--always",
        "--dirty",
        "--abbrev=8",
        "--exclude=*",
    ]);
    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The first three numbers that dots join.
fn version_in(text: &str) -> Option<&str> {
    text.split(|letter: char| !letter.is_ascii_digit() && letter != '.')
        .find(|word| word.split('.').count() == 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_found_among_other_numbers() {
        assert_eq!(version_in("Valkey server v=9.1.0 sha=0:1 malloc=jemalloc-5.3.0"), Some("9.1.0"));
        assert_eq!(version_in("error 1.5"), None);
    }

    #[test]
    fn the_commit_is_that_of_the_checkout_around_the_program() {
        let Some(git) = testkit::needs::program("git") else { return };
        let dir = tempfile::tempdir().unwrap();
        let git = |words: &str| {
            let output =
                Command::new(&git).env_clear().current_dir(&dir).args(words.split(' ')).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        let program = dir.path().join("ringraft");
        git("init");
        assert_eq!(commit(&program), None);
        git("-c user.name=test -c user.email=test@example.org commit --allow-empty -m first");
        let head = git("rev-parse HEAD");
        assert_eq!(commit(&program).unwrap(), head[..8]);
        std::fs::write(dir.path().join("source"), "").unwrap();
        git("add source");
        assert_eq!(commit(&program).unwrap(), format!("{}-dirty", &head[..8]));
    }

    #[test]
    fn the_pinned_version_goes_before_an_installed_one() {
        let dir = tempfile::tempdir().unwrap();
        let pinned = dir.path().join("sh-1.2.3/bin/sh");
        std::fs::create_dir_all(pinned.parent().unwrap()).unwrap();
        std::fs::write(&pinned, "").unwrap();
        let find = |package, version| Peer::pinned("", package, version).find(dir.path(), false).unwrap();
        assert_eq!(find("sh", "1.2.3"), Some(pinned));
        assert_eq!(find("sh", "1.2.4"), find_program("sh"));
        assert_eq!(find("no-such-server", "1.2.3"), None);
    }
}
