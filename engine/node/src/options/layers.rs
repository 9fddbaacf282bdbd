//! The layers of settings: a flag overrides the environment, then the file, then the default. Values keep their origin.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::{Kind, Setting, Value, instead_of};
use crate::base::address::without_login;

/// Where a value comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A flag of the command line: its name.
    Flag(String),
    /// A variable of the environment: its name.
    Environment(String),
    /// A settings file.
    File(PathBuf),
    /// No flag, variable or file gives a value.
    Default,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Flag(name) => write!(f, "flag {name}"),
            Origin::Environment(name) => write!(f, "environment {name}"),
            Origin::File(path) => write!(f, "file {}", path.display()),
            Origin::Default => f.write_str("default"),
        }
    }
}

/// A setting is unknown, missing, malformed, or contradicts another; the text says which and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(String);

impl SettingsError {
    pub(super) fn new(message: impl Into<String>) -> SettingsError {
        SettingsError(message.into())
    }
}

/// The merged layers: for each setting the winning text and its origin.
#[derive(Clone)]
pub struct Layers {
    settings: &'static [Setting],
    values: BTreeMap<&'static str, (String, Origin)>,
}

impl Layers {
    /// Merges the layers of `settings`. `flags` are (name, text if given); `file` is (path, TOML text).
    ///
    /// Unknown keys of the file are errors. Unknown variables are not: schedulers put variables of their own
    /// under any prefix (`RINGRAFT_SERVICE_HOST`).
    ///
    /// # Errors
    /// The file is not TOML, has an unknown key or a value of the wrong kind.
    pub fn resolve(
        settings: &'static [Setting],
        flags: &[(&'static str, Option<String>)],
        environment: impl Fn(&str) -> Option<String>,
        file: Option<(&Path, &str)>,
    ) -> Result<Layers, SettingsError> {
        let mut file_values = match file {
            Some((path, text)) => read_file(settings, path, text)?,
            None => BTreeMap::new(),
        };
        let mut values = BTreeMap::new();
        for setting in settings {
            let flag =
                flags.iter().find(|(name, _)| *name == setting.name).and_then(|(_, text)| text.clone());
            let variable = setting.variable();
            let value = flag
                .map(|text| (text, Origin::Flag(setting.flag())))
                .or_else(|| environment(&variable).map(|text| (text, Origin::Environment(variable))))
                .or_else(|| file_values.remove(setting.name))
                .or_else(|| setting.default.map(|text| (text.to_owned(), Origin::Default)));
            if let Some(value) = value {
                values.insert(setting.name, value);
            }
        }
        Ok(Layers { settings, values })
    }

    /// Gives a setting without a value that of an `other` one if the user has set that, and else a default.
    pub(super) fn fall_back(&mut self, name: &'static str, other: &str, default: &str) {
        let given = self.values.get(other).filter(|(_, origin)| *origin != Origin::Default).cloned();
        self.values.entry(name).or_insert(given.unwrap_or((default.to_owned(), Origin::Default)));
    }

    /// The value of `name`, parsed; `None` if no layer gives one.
    ///
    /// # Errors
    /// `parse` refused the value: the text names the setting and the layer.
    pub fn optional<T>(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, SettingsError> {
        let Some((text, origin)) = self.values.get(name) else { return Ok(None) };
        let kind = self.settings.iter().find(|setting| setting.name == name).map(|setting| setting.kind);
        let is_secret = kind == Some(Kind::Secret);
        let parsed = parse(if is_secret { text } else { text.trim() });
        let shown = if is_secret { HIDDEN.to_owned() } else { format!("{:?}", without_login(text)) };
        parsed.map(Some).map_err(|why| SettingsError(format!("{name} = {shown} ({origin}): {why}")))
    }

    /// The value of `name`, parsed.
    ///
    /// # Errors
    /// As [`Layers::optional`]; or no layer gives one.
    pub fn required<T>(
        &self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, SettingsError> {
        self.optional(name, parse)?.ok_or_else(|| {
            let setting = Setting::new(name, Kind::Text, None);
            let (flag, variable) = (setting.flag(), setting.variable());
            SettingsError(format!(
                "{name} is missing: give {flag}, {variable}, or {name} in the file of --config"
            ))
        })
    }

    /// The value of a setting of [`SETTINGS`](super::SETTINGS).
    ///
    /// # Errors
    /// As [`Layers::required`], unless its type has a value for a missing setting.
    pub(super) fn value<T: Value>(&self, setting: &Setting) -> Result<T, SettingsError> {
        let parse = |text: &str| T::parse(text, setting);
        match T::unsaid() {
            Some(unsaid) => Ok(self.optional(setting.name, parse)?.unwrap_or(unsaid)),
            None => self.required(setting.name, parse),
        }
    }

    /// Where the value of `name` comes from, if there is one.
    pub fn origin(&self, name: &str) -> Option<&Origin> {
        self.values.get(name).map(|(_, origin)| origin)
    }
}

/// The same as `Display`, which hides secrets.
impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A settings file that gives the same result, each value with its origin as a comment.
impl fmt::Display for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for setting in self.settings {
            let name = setting.name;
            match self.values.get(name) {
                Some((_, origin)) if setting.kind == Kind::Secret => {
                    writeln!(f, "{:<40} # {origin}", format!("# {name} = {HIDDEN}"))?;
                }
                Some((text, origin)) => {
                    let line = format!("{name} = {}", toml_value(setting.kind, text));
                    writeln!(f, "{line:<40} # {origin}")?;
                }
                None => writeln!(f, "{:<40} # not set", format!("# {name} ="))?,
            }
        }
        Ok(())
    }
}

const HIDDEN: &str = "(hidden)";

fn toml_value(kind: Kind, text: &str) -> String {
    match kind {
        Kind::Integer if text.parse::<i64>().is_ok_and(|number| number.to_string() == text) => {
            text.to_owned()
        }
        Kind::Switch if matches!(text, "true" | "false") => text.to_owned(),
        Kind::Integer | Kind::Switch | Kind::Text | Kind::Secret => toml::Value::from(text).to_string(),
        Kind::List => {
            let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
            toml::Value::from(items.collect::<Vec<_>>()).to_string()
        }
    }
}

type Values = BTreeMap<&'static str, (String, Origin)>;

fn read_file(settings: &'static [Setting], path: &Path, text: &str) -> Result<Values, SettingsError> {
    let shown = path.display();
    let table: toml::Table = text.parse().map_err(|error| not_toml(settings, path, text, &error))?;
    let mut values = Values::new();
    for (key, value) in table {
        let Some(setting) = settings.iter().find(|setting| setting.name == key) else {
            return Err(unknown_key(settings, path, &key));
        };
        let text = value_text(setting, &value)
            .ok_or_else(|| SettingsError(format!("{shown}: {key}: {}", expected(setting.kind))))?;
        values.insert(setting.name, (text, Origin::File(path.to_owned())));
    }
    Ok(values)
}

/// Says where and why a file is not TOML. It quotes no line, as any line may hold a password.
fn not_toml(settings: &[Setting], path: &Path, text: &str, error: &toml::de::Error) -> SettingsError {
    let shown = path.display();
    if let Some(found) = odd_space(text) {
        return SettingsError(format!("{shown}: {found}: write a plain space"));
    }
    let of_redis = text.lines().filter_map(|line| {
        let (name, rest) = line.trim().split_once([' ', '\t'])?;
        instead_of(name).filter(|_| !rest.trim_start().starts_with('='))
    });
    let advice: Vec<String> = of_redis.collect::<BTreeSet<_>>().into_iter().collect();
    if !advice.is_empty() {
        return SettingsError(format!(
            "{shown} is a redis.conf, and --config takes TOML with the settings of `ringraft serve --help`\n  {}",
            advice.join("\n  ")
        ));
    }
    let at = error.span().map_or(0, |span| span.start);
    let before = text.bytes().take(at).filter(|byte| *byte == b'\n').count();
    let name =
        text.lines().nth(before).and_then(|line| line.split(['=', ':']).next()).unwrap_or_default().trim();
    let advice = match settings.iter().find(|setting| setting.name == name) {
        Some(_) => format!(": write {name} = \"VALUE\", once"),
        None => String::new(),
    };
    SettingsError(format!("{shown} is not valid TOML: line {}: {}{advice}", before + 1, error.message()))
}

/// Finds a space character that TOML does not accept. Web pages and word processors produce such characters.
fn odd_space(text: &str) -> Option<String> {
    let is_odd = |letter: &char| !letter.is_ascii() && (letter.is_whitespace() || *letter == '\u{feff}');
    let find = |(number, line): (usize, &str)| Some((number + 1, line.chars().find(is_odd)?));
    let (number, letter) = text.lines().enumerate().find_map(find)?;
    Some(format!("line {number} has {}", crate::base::address::unseen(letter)))
}

fn value_text(setting: &Setting, value: &toml::Value) -> Option<String> {
    match (setting.kind, value) {
        (_, toml::Value::String(text)) => Some(text.clone()),
        (Kind::Integer | Kind::Switch, toml::Value::Integer(number)) => Some(number.to_string()),
        (Kind::Text, toml::Value::Integer(_) | toml::Value::Float(_)) if setting.value_name == "TIME" => {
            Some(value.to_string())
        }
        (Kind::Switch, toml::Value::Boolean(on)) => Some(on.to_string()),
        (Kind::List, toml::Value::Array(items)) => {
            let items: Option<Vec<&str>> = items.iter().map(toml::Value::as_str).collect();
            items.map(|items| items.join(","))
        }
        _ => None,
    }
}

fn expected(kind: Kind) -> &'static str {
    match kind {
        Kind::Text | Kind::Secret => "a string in quotes is wanted here",
        Kind::Integer => "a whole number is wanted here, or a size in quotes",
        Kind::Switch => "true or false is wanted here",
        Kind::List => "a string in quotes, or an array of them, is wanted here",
    }
}

fn unknown_key(settings: &[Setting], path: &Path, key: &str) -> SettingsError {
    let mut message = format!("{}: unknown setting {key:?}", path.display());
    let nearest = settings.iter().min_by_key(|setting| edits(setting.name, key));
    if let Some(advice) = instead_of(key) {
        return SettingsError(format!("{message}: {advice}"));
    }
    match nearest {
        Some(setting) if edits(setting.name, key) <= 2 => {
            write!(message, ": did you mean {}?", setting.name).expect("a String takes any text");
        }
        _ => {
            let names: Vec<&str> = settings.iter().map(|setting| setting.name).collect();
            write!(message, ": known are {}", names.join(", ")).expect("a String takes any text");
        }
    }
    SettingsError(message)
}

/// Levenshtein distance: how many letters to add, drop or change.
fn edits(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (i, l) in left.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, r) in right.iter().enumerate() {
            let replaced = diagonal + usize::from(l != *r);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[right.len()]
}
