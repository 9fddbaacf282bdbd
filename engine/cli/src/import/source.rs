//! The files that hold the data of a Redis: one RDB file, one append-only file, or those that the manifest of a directory lists.

use std::fs;
use std::path::{Path, PathBuf};

use crate::arguments::places::folder;
use crate::process::streams;
use node::base::address::without_login;
use tool::terminal::exit::Failure;

/// The files to read, in order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) files: Vec<PathBuf>,
    /// Whether a manifest lists the files.
    pub(super) is_listed: bool,
}

impl Source {
    /// The source that `path` names. A file of an append-only directory stands for the whole directory.
    pub(super) fn find(path: &Path) -> Result<Source, Failure> {
        let text = path.to_string_lossy();
        if text == "-" {
            return Ok(Source { files: vec!["/dev/stdin".into()], is_listed: false });
        }
        if text.contains("://") && !path.exists() {
            let advice = "give a server with --from, and pipe anything else into `ringraft import -`";
            return Err(Failure::usage(format!("{} is a URL and no file: {advice}", without_login(&text))));
        }
        if path.is_dir() {
            return Source::of_directory(path);
        }
        if is_manifest(path) {
            return Source::of_manifest(path);
        }
        for manifest in manifests(folder(path)) {
            let listed = Source::of_manifest(&manifest).map(|source| source.files).unwrap_or_default();
            if listed.iter().any(|file| file.file_name() == path.file_name()) {
                eprintln!(
                    "ringraft: {text} is a part of the data: reading all files of {}",
                    manifest.display()
                );
                return Ok(Source { files: listed, is_listed: true });
            }
        }
        if [".incr.aof", ".base.aof", ".base.rdb"]
            .iter()
            .any(|end| text.trim_end_matches(".gz").ends_with(end))
            && path.exists()
        {
            return Err(only_a_part(&text));
        }
        Ok(Source { files: vec![path.to_owned()], is_listed: false })
    }

    fn of_directory(dir: &Path) -> Result<Source, Failure> {
        let (found, shown) = (manifests(dir), dir.display());
        if let [manifest] = &found[..] {
            return Source::of_manifest(manifest);
        }
        let usual = ["appendonlydir", "appendonly.aof", "dump.rdb"].map(|name| dir.join(name));
        let choices = found.into_iter().chain(usual.into_iter().filter(|path| path.exists()));
        let choices: Vec<String> = choices.map(|path| path.display().to_string()).collect();
        Err(Failure::usage(match choices.is_empty() {
            true => format!(
                "{shown} has no manifest of append-only files: name an RDB file, or see `ringraft restore`"
            ),
            false => format!("{shown} may hold several states of the data: name {}", choices.join(" or ")),
        }))
    }

    /// Reads lines such as `file appendonly.aof.2.incr.aof seq 2 type i`: the base comes first, and history is left out.
    fn of_manifest(manifest: &Path) -> Result<Source, Failure> {
        let wrong = |why: String| Failure::usage(format!("{}: {why}", manifest.display()));
        let text = node::options::read_text(manifest).map_err(wrong)?;
        let (mut bases, mut files) = (Vec::new(), Vec::new());
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let words = words(line);
            let value = |key: &str| {
                words.as_chunks().0.iter().find(|[name, _]| name == key).map(|[_, value]| value.as_str())
            };
            let file =
                value("file").filter(|name| !name.contains('/')).map(|name| folder(manifest).join(name));
            match (file, value("type")) {
                (Some(file), Some("b")) if bases.is_empty() => bases.push(file),
                (Some(file), Some("i")) => files.push(file),
                (Some(_), Some("h")) => {}
                _ => {
                    return Err(wrong(format!(
                        "line {number} is not one of a manifest of append-only files"
                    )));
                }
            }
        }
        bases.append(&mut files);
        if bases.is_empty() {
            return Err(wrong("it lists no file".to_owned()));
        }
        Ok(Source { files: bases, is_listed: true })
    }

    /// Whether the source can be read twice, which a pipe cannot.
    pub(super) fn can_be_checked(&self) -> bool {
        self.files.iter().all(|path| !streams::is_standard(path) && (path.is_file() || !path.exists()))
    }
}

/// The refusal of a file of an append-only directory that no manifest lists.
pub(super) fn only_a_part(name: &str) -> Failure {
    Failure::usage(format!(
        "{name} is one file of an append-only directory, and lacks the writes in the others: import the whole directory with \
         its manifest, or have Redis load it and SAVE"
    ))
}

fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "manifest")
}

/// The manifests of a directory, without the one that Redis is writing.
fn manifests(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let finished = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"temp-"));
    finished.map(|entry| entry.path()).filter(|path| is_manifest(path)).collect()
}

/// The words of a line, which is quoted as an inline command is.
fn words(line: &str) -> Vec<String> {
    use net::resp::{Limits, Parse, parse};
    let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
    match parse(format!("{line}\n").as_bytes(), &Limits::default()) {
        Parse::Command { args, .. } => args.iter().map(|word| text(word)).collect(),
        Parse::Quoted { words, .. } => words.iter().map(|word| text(word)).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_gives_the_base_and_then_the_changes_whichever_file_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let lines = "file old.1.base.rdb seq 1 type h\nfile a.2.incr.aof seq 2 type i startoffset 7\r\n\
                     # a note\nfile \"a b.2.base.rdb\" seq 2 type b\nfile a.3.incr.aof seq 3 type i\n";
        fs::write(at("a.manifest"), lines).unwrap();
        fs::write(at("temp-a.manifest"), "").unwrap();
        fs::write(at("old.1.base.rdb"), "").unwrap();
        let files = ["a b.2.base.rdb", "a.2.incr.aof", "a.3.incr.aof"].map(at);
        for named in ["", "a.manifest", "a b.2.base.rdb", "a.3.incr.aof"] {
            assert_eq!(Source::find(&at(named)).unwrap().files, files, "{named}");
        }
        let refusal = |name| Source::find(&at(name)).unwrap_err().error.to_string();
        assert!(refusal("old.1.base.rdb").contains("lacks the writes in the others"));
        fs::write(at("a.manifest"), "file ../x seq 1 type b").unwrap();
        assert!(refusal("").contains("line 1"));
    }
}
