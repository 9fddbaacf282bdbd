//! The filters of CLIENT LIST and CLIENT KILL: those of Redis, and Valkey's with their negations.

use net::resp::parse_integer;

use crate::base::args::{database, is, text};
use crate::base::errors::{SYNTAX, Stop};
use crate::front::clients::{ClientFilter, Property};

/// The flags that a connection can have in Redis or Valkey.
const FLAGS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";

/// Reads the filters of the connection `asker`. CLIENT KILL leaves that one out unless it says otherwise.
pub(super) fn parse(asker: u64, mut args: &[&[u8]], kills: bool) -> Result<ClientFilter, Stop> {
    let (mut properties, mut skips_asker) = (Vec::new(), kills);
    while let Some(name) = args.split_off_first().map(|name| name.to_ascii_uppercase()) {
        let (positive, value) = (name.strip_prefix(b"NOT-"), *args.first().ok_or(SYNTAX)?);
        let mut used = 1;
        match positive.unwrap_or(&name) {
            b"SKIPME" | b"MAXAGE" | b"IDLE" if positive.is_some() => return Err(SYNTAX.into()),
            b"SKIPME" if is(value, "yes") || is(value, "no") => skips_asker = is(value, "yes"),
            b"ID" => {
                let ids: Vec<i64> =
                    args.iter().map_while(|id| parse_integer(id).filter(|id| *id > 0 || !kills)).collect();
                if ids.is_empty() {
                    return Err(if kills {
                        "ERR client-id should be greater than 0"
                    } else {
                        "ERR Invalid client ID"
                    }
                    .into());
                }
                used = ids.len();
                properties.push((Property::Id(ids), positive.is_none()));
            }
            name => properties.push((property(name, value)?, positive.is_none())),
        }
        args = &args[used..];
    }
    properties.extend(skips_asker.then(|| (Property::Id(vec![asker.cast_signed()]), false)));
    Ok(ClientFilter { properties })
}

fn property(name: &[u8], value: &[u8]) -> Result<Property, Stop> {
    let seconds = |name: &str| {
        let seconds = parse_integer(value).and_then(|seconds| u64::try_from(seconds).ok());
        seconds.ok_or_else(|| format!("ERR {name} is not an integer or out of range"))
    };
    let unknown = |what: &str| format!("ERR Unknown {what} found in the provided filter: {}", text(value));
    Ok(match name {
        b"ADDR" => Property::Address(value.into()),
        b"LADDR" => Property::LocalAddress(value.into()),
        b"IP" => Property::Ip(value.into()),
        b"USER" => Property::User(value.into()),
        b"NAME" => Property::Name(value.into()),
        b"LIB-NAME" => Property::LibraryName(value.into()),
        b"LIB-VER" => Property::LibraryVersion(value.into()),
        b"DB" => Property::Database(database(value)?),
        b"MAXAGE" => Property::Age(seconds("maxage")?),
        b"IDLE" if value == b"0" => return Err("ERR idle should be greater than 0".into()),
        b"IDLE" => Property::Idle(seconds("idle")?),
        b"FLAGS" if value.len() <= FLAGS.len() && value.iter().all(|letter| FLAGS.contains(letter)) => {
            Property::Flags(value.into())
        }
        b"FLAGS" => return Err(unknown("flags").into()),
        b"CAPA" if value == b"r" => Property::FollowsRedirects,
        b"CAPA" => return Err(unknown("capa").into()),
        b"TYPE" => match &value.to_ascii_lowercase()[..] {
            b"normal" => Property::Listens(false),
            b"pubsub" => Property::Listens(true),
            b"master" | b"primary" | b"replica" | b"slave" => Property::Replicates,
            _ => return Err(format!("ERR Unknown client type '{}'", text(value)).into()),
        },
        _ => return Err(SYNTAX.into()),
    })
}
