//! The contents of the archives `typed-*`: every key with its type, deadline and value, and libraries, users and settings.

use serde_json::{Map, Value as Json, json};
use sha2::{Digest, Sha256};
use testkit::client::{Client, Value};

use super::{ask, items, scan, text};

/// The databases that have keys.
const DATABASES: [&str; 2] = ["3", "0"];
/// The settings that were changed.
const SETTINGS: [&str; 3] = ["notify-keyspace-events", "slowlog-max-len", "maxmemory-samples"];

/// Entries with names such as `key DATABASE KEY`, `library NAME`, `user NAME` and `setting NAME`.
pub(super) type Dump = Map<String, Json>;

/// Whether the entry of this name is a key or a library.
pub(super) fn is_data(name: &str) -> bool {
    name.starts_with("key ") || name.starts_with("library ")
}

/// Compares all that a server holds with `expected`, or only its keys and libraries.
pub(super) fn compare(client: &mut Client, expected: &Dump, is_data_only: bool) -> Result<(), String> {
    let mut found = dump(client)?;
    found.retain(|name, _| !is_data_only || is_data(name));
    let show = |dump: &Dump, name: &str| dump.get(name).map_or("absent".to_owned(), Json::to_string);
    match expected.keys().chain(found.keys()).find(|name| expected.get(*name) != found.get(*name)) {
        Some(name) => {
            Err(format!("{name} should be {:.300}, and is {:.300}", show(expected, name), show(&found, name)))
        }
        None => Ok(()),
    }
}

fn dump(client: &mut Client) -> Result<Dump, String> {
    let mut dump = Dump::new();
    for library in items(&ask(client, &["FUNCTION", "LIST", "WITHCODE"])?) {
        dump.insert(format!("library {}", text(&library[1])), items(library).last().cloned().into());
    }
    for database in DATABASES {
        ask(client, &["SELECT", database])?;
        for key in scan(client)? {
            let (kind, deadline) = (ask(client, &["TYPE", &key])?, ask(client, &["PEXPIRETIME", &key])?);
            let value = value(client, &key, text(&kind))?;
            dump.insert(format!("key {database} {key}"), json!([kind, deadline, value]));
        }
    }
    for user in items(&ask(client, &["ACL", "USERS"])?).iter().map(text).filter(|user| *user != "default") {
        let rules = ask(client, &["ACL", "GETUSER", user])?;
        dump.insert(format!("user {user}"), items(&rules).iter().skip(2).cloned().collect());
    }
    for name in SETTINGS {
        dump.insert(format!("setting {name}"), ask(client, &["CONFIG", "GET", name])?[1].clone());
    }
    Ok(dump)
}

fn value(client: &mut Client, key: &str, kind: &str) -> Result<Json, String> {
    Ok(match kind {
        "string" if key.starts_with("large:") => digest(client, key)?,
        "hash" if key.starts_with("timed:") => timed_fields(client, key)?,
        "hash" => fields(&ask(client, &["HGETALL", key])?),
        "list" => ask(client, &["LRANGE", key, "0", "-1"])?,
        "set" => sorted(&ask(client, &["SMEMBERS", key])?).into(),
        "zset" => {
            let reply = ask(client, &["ZRANGE", key, "0", "-1", "WITHSCORES"])?;
            let (members, scores): (Vec<Json>, Vec<Json>) = items(&reply)
                .as_chunks()
                .0
                .iter()
                .map(|[member, number]| (member.clone(), score(text(number))))
                .unzip();
            json!([members, scores])
        }
        "stream" => json!([ask(client, &["XRANGE", key, "-", "+"])?, consumer_groups(client, key)?]),
        _ if key.starts_with("hll:") => ask(client, &["PFCOUNT", key])?,
        _ => ask(client, &["GET", key])?,
    })
}

fn sorted(reply: &Json) -> Vec<&str> {
    let mut texts = Vec::from_iter(items(reply).iter().map(text));
    texts.sort_unstable();
    texts
}

/// The SHA-256 of a string, in hexadecimal digits.
fn digest(client: &mut Client, key: &str) -> Result<Json, String> {
    match client.call(&[b"GET", key.as_bytes()]) {
        Ok(Value::Bulk(bytes)) => {
            Ok(String::from_iter(Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}"))).into())
        }
        other => Err(format!("GET {key}: {other:?}")),
    }
}

/// The fields of a hash in their order, their values, and their deadlines.
fn timed_fields(client: &mut Client, key: &str) -> Result<Json, String> {
    let names = ask(client, &["HKEYS", key])?;
    let (count, names) = (items(&names).len().to_string(), sorted(&names));
    let values = ask(client, &[&["HMGET", key], &names[..]].concat())?;
    let deadlines = ask(client, &[&["HPEXPIRETIME", key, "FIELDS", &count], &names[..]].concat())?;
    Ok(json!([names, values, deadlines]))
}

/// A reply of names and values in turn, as an object.
fn fields(reply: &Json) -> Json {
    items(reply).as_chunks().0.iter().map(|[name, value]| (text(name), value.clone())).collect()
}

/// A score as the archive's file gives it. It passes the same JSON parser, which may round the last digit.
fn score(text: &str) -> Json {
    let shortest = text.parse::<f64>().map(|score| format!("{score:?}")).unwrap_or_default();
    serde_json::from_str(&shortest).unwrap_or_else(|_| text.into())
}

/// The name, the last delivered id and the pending entries of each.
fn consumer_groups(client: &mut Client, key: &str) -> Result<Vec<Json>, String> {
    let mut groups = Vec::new();
    for group in items(&ask(client, &["XINFO", "GROUPS", key])?).iter().map(fields) {
        let pending = ask(client, &["XPENDING", key, text(&group["name"]), "-", "+", "100000"])?;
        let pending: Vec<Json> = items(&pending).iter().map(|row| json!([row[0], row[1], row[3]])).collect();
        groups.push(json!([group["name"], group["last-delivered-id"], pending]));
    }
    Ok(groups)
}
