//! The replies to the operators' commands.

use net::forming::{FOUNDERS_MAX, MEMBERS_MAX};
use net::resp::reply;
use snapshot::Manifest;

use crate::base::error::SkipError;
use crate::members::{Members, Verdict, names_behind};
use crate::request::control::{ControlAnswer, OLDER_LEADER, version_in_answer};
use crate::request::files::FilesAnswer;

pub(super) fn list_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let members = Members::decode(answer)?;
    reply::bulk(out, crate::observe::status::members_json(&members).as_bytes());
    Some(())
}

pub(super) fn verdict_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let refusal = match Verdict::from_byte(*answer.first()?)? {
        Verdict::Done => {
            reply::ok(out);
            return Some(());
        }
        Verdict::AlreadyMember => {
            "EXISTS the node is a member already: if it has moved, start it with its new address in --cluster, and the \
             others learn it; if its disk was replaced, remove it first"
        }
        Verdict::NotMember => "NOMEMBER there is no such node, or it is gone already",
        Verdict::StillLeaving => {
            "TRYAGAIN the node is still being removed: wait until it is gone, or cancel that"
        }
        Verdict::TooMany => {
            reply::error(
                out,
                format_args!(
                    "TOOMANY a cluster has at most {FOUNDERS_MAX} nodes, and {MEMBERS_MAX} after `ringraft balance replicas`"
                ),
            );
            return Some(());
        }
        Verdict::LastNode => "LASTNODE it is the last active node",
        Verdict::AddressTaken => "EXISTS another node has this address",
        Verdict::Busy => {
            "BUSY another split, merge or move, or a change of the members, is under way: ask again when it has ended"
        }
        Verdict::NoNeighbours => {
            "ERR only two groups whose slots or keys follow each other can merge: `ringraft group ls` shows them"
        }
        Verdict::TooManyGroups => {
            "TOOMANY all 65,535 ids of groups have been used: back up, and restore into a new cluster"
        }
        Verdict::NoMove => {
            "ERR a replica moves from a voter of its group to a member that has none, in a cluster with more nodes than replicas: \
             `ringraft group ls` shows the voters"
        }
        Verdict::NoRoom => {
            "NOROOM the disk has too little room for a split, which needs a copy of the keys that move and the log of another shard"
        }
        Verdict::NeedsLogin => "NOAUTH Authentication required.",
        Verdict::NoNode | Verdict::Outdated => "ERR no node can have this id",
        Verdict::NotStopped => {
            let error = SkipError::NotStopped(names_behind(answer));
            reply::error(out, format_args!("APPLIED {error}"));
            return Some(());
        }
    };
    reply::error(out, format_args!("{refusal}"));
    Some(())
}

pub(super) fn handover_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    match ControlAnswer::from_byte(*answer.first()?) {
        ControlAnswer::Begun => reply::ok(out),
        ControlAnswer::NotAVoter => {
            reply::error(out, format_args!("NOVOTER the node is no voter of the group"))
        }
        ControlAnswer::NotUnderstood | ControlAnswer::Refused => return None,
    }
    Some(())
}

pub(super) fn balance_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    answer.strip_prefix(&[ControlAnswer::Begun as u8]).map(|json| reply::bulk(out, json))
}

pub(super) fn upgrade_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let (code, reason) = answer.split_first()?;
    match ControlAnswer::from_byte(*code) {
        ControlAnswer::Begun => reply::ok(out),
        ControlAnswer::Refused => {
            reply::error(out, format_args!("LEVEL {}", String::from_utf8_lossy(reason)))
        }
        ControlAnswer::NotAVoter | ControlAnswer::NotUnderstood => {
            reply::error(out, format_args!("LEVEL {OLDER_LEADER}"))
        }
    }
    Some(())
}

pub(super) fn version_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    match version_in_answer(answer) {
        Ok(_) => reply::ok(out),
        Err(reason) => reply::error(out, format_args!("LEVEL {reason}")),
    }
    Some(())
}

/// Writes a shard's answer as the reply to FILES, READ or SNAPSHOT.
pub fn files_in_words(answer: FilesAnswer<'_>, out: &mut Vec<u8>) {
    let error = match answer {
        FilesAnswer::Requested | FilesAnswer::Frozen(_) => return reply::ok(out),
        FilesAnswer::Listed(manifest) => return write_manifest(manifest, out),
        FilesAnswer::Read(bytes) => return reply::bulk(out, bytes),
        FilesAnswer::NoCheckpoint(group) => {
            format!("TRYAGAIN group {group} has no snapshot yet: RINGRAFT SNAPSHOT {group} has one taken")
        }
        FilesAnswer::NotKept(name) => format!(
            "ERR {} is not kept for this connection: ask RINGRAFT FILES {} first",
            name.file_name(),
            name.group
        ),
        FilesAnswer::Released(name) => {
            format!("ERR {} is kept no longer: ask RINGRAFT FILES {} again", name.file_name(), name.group)
        }
        FilesAnswer::Later(reason) => format!("TRYAGAIN {reason}"),
        FilesAnswer::Failed(reason) => format!("ERR {reason}"),
    };
    reply::error(out, format_args!("{error}"));
}

/// `[index, term, [[file, bytes, checksum], ...]]`, the newest file first.
fn write_manifest(manifest: &Manifest, out: &mut Vec<u8>) {
    let number =
        |out: &mut Vec<u8>, value: u64| reply::integer(out, i64::try_from(value).unwrap_or(i64::MAX));
    reply::array_header(out, 3);
    number(out, manifest.id.index.0);
    number(out, manifest.id.term.0);
    reply::array_header(out, manifest.files().count());
    for run in manifest.files() {
        reply::array_header(out, 3);
        reply::bulk(out, run.name.file_name().as_bytes());
        number(out, run.bytes);
        number(out, u64::from(run.checksum));
    }
}
