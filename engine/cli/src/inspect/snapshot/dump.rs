//! `ringraft snapshot dump`

use std::num::NonZeroU64;

use clap::Args;
use redis::rdb::Element;
use redis::types::StoredString;
use serde::Serialize;

use super::files::{Files, Found, State, failure, missing};
use crate::inspect::stopped::{Of, Stopped};
use server::kv::{SavedKey, SavedKeys, key_slot};
use server::saves::{ValueParts, Visit, each_merged, each_value};
use tool::terminal::exit::Failure;
use tool::terminal::output;

/// Flags of `ringraft snapshot dump`.
#[derive(Debug, Clone, Args)]
pub struct DumpArgs {
    /// The data directory and shards to read.
    #[command(flatten)]
    pub of: Of,
    /// Only items of this group
    #[arg(long, value_name = "GROUP")]
    pub group: Option<u32>,
    /// Only this key
    #[arg(long, value_name = "KEY")]
    pub key: Option<String>,
    /// Show values, too
    #[arg(long)]
    pub values: bool,
}

/// One line of the output. Bytes that are no printable ASCII are shown as `\x00`.
#[derive(Serialize)]
struct Line {
    group: u32,
    /// `None` for an item that is not from the key-value machine, such as those of group 0, the node directory.
    slot: Option<u16>,
    /// The database, if it is not 0.
    #[serde(skip_serializing_if = "is_first")]
    db: u8,
    key: String,
    /// When it expires, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
    kind: &'static str,
    value_bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// The words of each element of a collection.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    elements: Vec<Vec<String>>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes it so")]
fn is_first(db: &u8) -> bool {
    *db == 0
}

fn words(element: Element<'_>) -> Vec<String> {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    match element {
        Element::String(item) | Element::Window(item, ..) | Element::Item(item) | Element::Member(item) => {
            vec![text(item)]
        }
        Element::Scored(member, score) => vec![text(member), score.to_string()],
        Element::Field(field, value, Some(at)) => {
            vec![text(field), text(value), text(at.to_string().as_bytes())]
        }
        Element::Field(field, value, None) => vec![text(field), text(value)],
        Element::Entry(id, words) => {
            [id.to_string()].into_iter().chain(words.iter().copied().map(text)).collect()
        }
        Element::State(state) => vec![text(b"last"), state.last.to_string()],
        Element::Group(name, last, _) => vec![text(b"group"), text(name), last.to_string()],
        Element::Consumer(name, _) => vec![text(b"consumer"), text(name)],
        Element::Pending(id, _) => vec![text(b"pending"), id.to_string()],
    }
}

impl Line {
    fn of(group: u32, saved: SavedKey<'_>, parts: &ValueParts, values: bool) -> Result<Line, Failure> {
        let SavedKey { db, key, kind, value, expires, .. } = saved;
        let string = StoredString::of(redis::Value { kind, bytes: value, expires }).ok();
        let (is_string, shown) =
            (string.is_some(), string.filter(|_| values).map(|string| string.bytes(parts)));
        let mut line = Line {
            slot: Some(key_slot(key)),
            db,
            expires_ms: expires.map(NonZeroU64::get),
            kind: kind.name(),
            value_bytes: 0,
            ..Line::raw(group, key, shown.as_deref().unwrap_or_default(), shown.is_some())
        };
        parts.each_element::<Failure>(saved, &mut |element| {
            line.value_bytes += element.bytes();
            line.elements.extend((values && !is_string).then(|| words(element)));
            Ok(())
        })?;
        Ok(line)
    }

    fn raw(group: u32, key: &[u8], value: &[u8], values: bool) -> Line {
        Line {
            group,
            slot: None,
            db: 0,
            expires_ms: None,
            key: key.escape_ascii().to_string(),
            kind: "raw",
            elements: Vec::new(),
            value_bytes: value.len(),
            value: values.then(|| value.escape_ascii().to_string()),
        }
    }

    fn show(&self, json: bool) -> Result<(), Failure> {
        if json {
            return output::print(serde_json::to_string(self).map_err(Failure::failed)?);
        }
        let Line { group, slot, db, key, expires_ms, kind, value_bytes, value, elements } = self;
        let db = if *db == 0 { String::new() } else { format!(" db {db}") };
        let expires = expires_ms.map_or(String::new(), |at| format!(", expires at {at} ms"));
        let value = value.as_ref().map_or(String::new(), |value| format!(": \"{value}\""));
        let slot = slot.map_or(String::new(), |slot| format!(" slot {slot}"));
        output::print(format!(
            "group {group}{slot}{db} \"{key}\" {kind}, {value_bytes} bytes{expires}{value}"
        ))?;
        elements.iter().try_for_each(|words| output::print(format!("  \"{}\"", words.join("\" \""))))
    }
}

impl DumpArgs {
    /// Prints the merged state of a group's files: the newest entry of each key, unless the key is deleted.
    fn dump(&self, files: &[&Found]) -> Result<(), Failure> {
        let (group, mut passes) = (files[0].name.group.0, 0);
        let is_wanted = |key: &[u8]| self.key.as_ref().is_none_or(|wanted| wanted.as_bytes() == key);
        let show_raw = |kind, key: &[u8], value: &[u8]| match is_wanted(key) {
            true => Line { kind, ..Line::raw(group, key, value, self.values) }.show(self.of.json),
            false => Ok(()),
        };
        let pass = |visit: &mut Visit<'_, Failure>| {
            let mut keys = SavedKeys::default();
            passes += 1;
            each_entry(files, &mut |key, value| match passes == 1 && keys.read(key, value).is_err() {
                true => show_raw("raw", key, value),
                false => visit(key, value),
            })
        };
        let code = each_value(
            pass,
            |saved| saved.is_live && is_wanted(saved.key),
            |saved, parts| Line::of(group, saved, parts, self.values)?.show(self.of.json),
        )?;
        code.libraries.iter().try_for_each(|(name, code)| show_raw("library", name, code))
    }
}

/// Visits the merged entries of `files`, which are given newest first.
fn each_entry(files: &[&Found], visit: &mut Visit<'_, Failure>) -> Result<(), Failure> {
    let mut located = Vec::new();
    for found in files {
        if found.state == State::Missing {
            return Err(missing(found));
        }
        located.push((found.path.clone(), found.open().map_err(failure)?.summary().reference(found.name)));
    }
    each_merged(&located, failure, visit)
}

pub(super) fn run(args: &DumpArgs) -> Result<(), Failure> {
    let stopped = Stopped::of(&args.of)?;
    for shard in &stopped.shards {
        let files = Files::of(&stopped, *shard)?;
        let live: Vec<&Found> = files.live(args.group).collect();
        live.chunk_by(|a, b| a.name.group == b.name.group).try_for_each(|group| args.dump(group))?;
    }
    Ok(())
}
