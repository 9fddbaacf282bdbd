//! Passwords and secrets from settings and from files.
//!
//! Each line of a file is one secret. A line that looks like a comment or holds only spaces is doubtful. Release 0.2.0
//! took it for a password, so an existing node starts with a warning, and a new node is refused.

use std::path::Path;

use super::Secret;
use super::text::{MARK, NOT_TEXT, read_marked};
use crate::base::address::unseen;

/// The treatment of doubtful lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubtful {
    /// Doubtful lines are an error, as the node is new.
    Refuse,
    /// Doubtful lines count only if the file has no other line, as nothing depends on them.
    Skip,
    /// Doubtful lines stay valid, as peers or clients may know no other secret.
    Keep,
}

/// The secrets from a setting and its file.
#[derive(Debug, Default)]
pub struct Secrets {
    /// The setting first, then the file line by line.
    pub meant: Vec<Secret>,
    /// Forms that release 0.2.0 read and others may still use: a line with its byte order mark, kept doubtful lines.
    pub former: Vec<Secret>,
    /// Sentences for the log. They show no secret.
    pub warnings: Vec<String>,
}

impl Secrets {
    /// Reads the setting `name` (`password` or `secret`) and its file. The file is read once, so it may be a pipe.
    ///
    /// # Errors
    /// The file cannot be read, is empty, or has a refused line. The sentence names the file and never quotes it.
    pub fn read(
        name: &str,
        given: Option<&Secret>,
        file: Option<&Path>,
        doubtful: Doubtful,
    ) -> Result<Secrets, String> {
        let mut secrets = Secrets::default();
        if let Some(given) = given {
            secrets.add(given.clone(), &format!("the {name}"));
        }
        let Some(path) = file else { return Ok(secrets) };
        let shown = format!("{name}_file {}", path.display());
        let text = read_marked(path).map_err(|why| match why == NOT_TEXT {
            true => format!("{shown}: {why}: write a {name} such as `openssl rand -hex 32` prints"),
            false => format!("{shown}: {why}"),
        })?;
        let is_sound = |line: &str| !line.is_empty() && doubt(line).is_none();
        let has_sound = text.lines().any(|line| is_sound(line.trim_start_matches(MARK)));
        let before = secrets.meant.len();
        for (number, written) in (1..).zip(text.lines()) {
            let (line, place) = (written.trim_start_matches(MARK), format!("{shown}: line {number}"));
            let Ok(secret) = Secret::new(line) else { continue };
            let is_skipped = doubt(line).is_some() && has_sound && doubtful == Doubtful::Skip;
            match doubt(line) {
                None => secrets.add(secret, &place),
                Some(what) if doubtful == Doubtful::Refuse => {
                    return Err(format!(
                        "{place} {what}, and each line would be a valid {name}: remove it. If it is the {name}, give it as \
                         RINGRAFT_{} instead",
                        name.to_uppercase()
                    ));
                }
                Some(what) => {
                    let is_valid = if is_skipped { "is left out" } else { "is valid" };
                    secrets
                        .warnings
                        .push(format!("{place} {what}, and {is_valid} as a {name}: {}", remedy(name)));
                    match (has_sound, is_skipped) {
                        (false, _) => secrets.meant.push(secret),
                        (true, false) if line == written => secrets.former.push(secret),
                        _ => {}
                    }
                }
            }
            if line != written && !is_skipped {
                secrets.former.extend(Secret::new(written));
            }
        }
        if secrets.meant.len() == before { Err(format!("{shown} is empty")) } else { Ok(secrets) }
    }

    fn add(&mut self, secret: Secret, place: &str) {
        let is_unseen =
            |letter: &char| letter.is_whitespace() || letter.is_control() || *letter == '\u{200b}';
        let text = secret.reveal();
        if let Some(letter) = text.chars().take(1).chain(text.chars().last()).find(is_unseen) {
            self.warnings
                .push(format!("{place} begins or ends with {}, which is a part of it", unseen(letter)));
        }
        self.meant.push(secret);
    }
}

/// The reason why a line is probably not meant as a secret.
fn doubt(line: &str) -> Option<&'static str> {
    let start = line.trim_start();
    match start {
        "" => Some("holds only spaces"),
        _ if ["#", "// ", "; "].iter().any(|sign| start.starts_with(sign)) => Some("looks like a comment"),
        _ => None,
    }
}

fn remedy(name: &str) -> &'static str {
    match name {
        "secret" => "see that all nodes share another line, then remove this one and restart them one by one",
        _ => {
            "remove the line. A cluster that has adopted it accepts it until CONFIG SET requirepass PASSWORD replaces all its \
             passwords"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], doubtful: Doubtful) -> Result<[Vec<String>; 3], String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let Secrets { meant, former, warnings } =
            Secrets::read("password", None, Some(file.path()), doubtful)?;
        let clear = |secrets: Vec<Secret>| secrets.iter().map(|secret| secret.reveal().to_owned()).collect();
        Ok([clear(meant), clear(former), warnings])
    }

    #[test]
    fn a_file_says_the_same_however_it_was_saved() {
        let wide = |swap: fn(u16) -> u16| -> Vec<u8> {
            "\u{feff}two words\r\nthird".encode_utf16().flat_map(|unit| swap(unit).to_le_bytes()).collect()
        };
        let plain = ["two words\nthird", "\ntwo words\r\n\r\nthird\r\n", "\u{feff}two words\nthird\n"];
        for bytes in plain.map(Vec::from).into_iter().chain([wide(|unit| unit), wide(u16::swap_bytes)]) {
            let [meant, _, warnings] = read(&bytes, Doubtful::Refuse).unwrap();
            assert_eq!((meant, warnings), (vec!["two words".into(), "third".into()], vec![]), "{bytes:?}");
        }
        assert!(read(b"\n\n", Doubtful::Keep).unwrap_err().ends_with("is empty"));
        assert!(read(b"\x80\x00\xfe", Doubtful::Keep).unwrap_err().contains("openssl rand -hex 32"));
    }

    #[test]
    fn a_doubtful_line_is_refused_skipped_or_kept_and_never_shown() {
        for line in ["# of the shop", "  #shop", "// shop", " ", "\u{feff}# of the shop"] {
            let file = format!("{line}\nsesame\n");
            let refusal = read(file.as_bytes(), Doubtful::Refuse).unwrap_err();
            assert!(refusal.contains("line 1") && !refusal.contains("shop"), "{refusal}");
            for (doubtful, expected) in [(Doubtful::Skip, &[][..]), (Doubtful::Keep, &[line])] {
                let [meant, former, warnings] = read(file.as_bytes(), doubtful).unwrap();
                assert_eq!(meant, ["sesame"]);
                assert_eq!(former, expected);
                assert!(warnings[0].contains("CONFIG SET requirepass") && !warnings[0].contains("shop"));
            }
        }
        assert_eq!(
            read(b"#only", Doubtful::Skip).unwrap()[0],
            ["#only"],
            "the node must not lose its password"
        );
    }

    #[test]
    fn spaces_at_the_ends_stay_with_a_warning() {
        let [meant, _, warnings] = read(b"sesame \n", Doubtful::Refuse).unwrap();
        assert_eq!(meant, ["sesame "]);
        assert!(warnings[0].contains("line 1 begins or ends with a space"), "{warnings:?}");
        let given = Secret::new("sesame\n").unwrap();
        let secrets = Secrets::read("password", Some(&given), None, Doubtful::Refuse).unwrap();
        assert!(secrets.warnings[0].contains("a line break"), "{secrets:?}");
    }
}
