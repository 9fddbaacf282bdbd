//! RINGRAFT FILES, READ and SNAPSHOT: the commands with which a backup reads a shard's files.

use net::resp::{parse_integer, reply};
use raft::GroupId;
use redis::{Ask, ClusterView, FilesAsk, Plan, READ_BYTES_MAX, refuse};
use snapshot::{Manifest, Stage};

use node::request::files::FilesAnswer;

pub(super) fn save<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    match &ask.args[2..] {
        [] => Plan::TakeSnapshots,
        [group] => asked(parse_group(group, ask.view).map(FilesAsk::Save), ask.out),
        _ => refuse(ask.out, format_args!("ERR wrong number of arguments for 'ringraft|snapshot' command")),
    }
}

pub(super) fn list<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    asked(parse_group(ask.args[2], ask.view).map(FilesAsk::List), ask.out)
}

pub(super) fn read<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    asked(parse_read(ask.args[2], ask.args[3], ask.args[4]), ask.out)
}

fn asked<'a>(asked: Result<FilesAsk, String>, out: &mut Vec<u8>) -> Plan<'a> {
    match asked {
        Ok(asked) => Plan::Files(asked),
        Err(problem) => refuse(out, format_args!("ERR {problem}")),
    }
}

/// Parses a data group's id. Group 0 is refused, as every cluster builds its own node directory.
fn parse_group(word: &[u8], view: &dyn ClusterView) -> Result<GroupId, String> {
    let groups = u32::from(view.slot_map().groups());
    let group = parse_integer(word).and_then(|group| u32::try_from(group).ok());
    let group = group.filter(|group| (1..=groups).contains(group)).map(GroupId);
    group.ok_or_else(|| format!("a group that holds keys is a number from 1 to {groups}"))
}

fn parse_read(file: &[u8], offset: &[u8], bytes: &[u8]) -> Result<FilesAsk, String> {
    let name = std::str::from_utf8(file).ok().and_then(Stage::parse);
    let Some((name, Stage::Complete)) = name else {
        return Err("a file is named as RINGRAFT FILES names it".to_owned());
    };
    let offset = parse_integer(offset).and_then(|offset| u64::try_from(offset).ok());
    let offset = offset.ok_or("an offset is a number from 0")?;
    let bytes = parse_integer(bytes).and_then(|bytes| u32::try_from(bytes).ok());
    let bytes = bytes.filter(|bytes| (1..=READ_BYTES_MAX).contains(bytes));
    let bytes = bytes.ok_or_else(|| format!("1 to {READ_BYTES_MAX} bytes are read at a time"))?;
    Ok(FilesAsk::Read { name, offset, bytes })
}

/// Writes a shard's answer as the reply to one of these commands.
pub(crate) fn encode_answer(answer: FilesAnswer<'_>, out: &mut Vec<u8>) {
    let error = match answer {
        FilesAnswer::Requested => return reply::ok(out),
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
    reply::array_header(out, manifest.runs.len());
    for run in &manifest.runs {
        reply::array_header(out, 3);
        reply::bulk(out, run.name.file_name().as_bytes());
        number(out, run.bytes);
        number(out, u64::from(run.checksum));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::tests::fixture::{FakeCluster, FakeView};
    use redis::Redirect;

    fn planned(line: &str) -> Result<FilesAsk, String> {
        let (view, mut session) =
            (FakeView::new(4, Redirect::Proxy), FakeCluster::new(4, Redirect::Proxy).session);
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let mut out = Vec::new();
        match redis::plan(&mut session, &args, &view, &mut out) {
            Plan::Files(asked) => Ok(asked),
            Plan::Done => Err(String::from_utf8(out).unwrap()),
            other => panic!("{line} is planned as {other:?}"),
        }
    }

    #[test]
    fn groups_and_files_are_asked_for() {
        assert_eq!(planned("RINGRAFT FILES 1"), Ok(FilesAsk::List(GroupId(1))));
        assert_eq!(planned("ringraft snapshot 4"), Ok(FilesAsk::Save(GroupId(4))));
        let name = "g3-i42-t7-b0".parse().unwrap();
        assert_eq!(
            planned("RINGRAFT READ g3-i42-t7-b0.run 4096 1048576"),
            Ok(FilesAsk::Read { name, offset: 4096, bytes: READ_BYTES_MAX })
        );
    }

    #[test]
    fn malformed_requests_for_files_are_refused() {
        for (line, reason) in [
            ("RINGRAFT FILES 0", "a number from 1 to 4"),
            ("RINGRAFT FILES 5", "a number from 1 to 4"),
            ("RINGRAFT SNAPSHOT x", "a number from 1 to 4"),
            ("RINGRAFT FILES", "wrong number of arguments"),
            ("RINGRAFT SNAPSHOT 1 2", "wrong number of arguments"),
            ("RINGRAFT READ ../node.toml 0 1", "named as RINGRAFT FILES names it"),
            ("RINGRAFT READ g3-i42-t7-b0.run.tmp 0 1", "named as RINGRAFT FILES names it"),
            ("RINGRAFT READ g3-i42-t7-b0.run -1 1", "a number from 0"),
            ("RINGRAFT READ g3-i42-t7-b0.run 99999999999999999999 1", "a number from 0"),
            ("RINGRAFT READ g3-i42-t7-b0.run 0 0", "1 to 1048576 bytes"),
            ("RINGRAFT READ g3-i42-t7-b0.run 0 1048577", "1 to 1048576 bytes"),
        ] {
            let refused = planned(line).expect_err(line);
            assert!(refused.starts_with("-ERR ") && refused.contains(reason), "{line}: {refused}");
        }
    }
}
