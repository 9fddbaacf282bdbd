//! Replays with mutants a log of release 0.2.0 that meets each place at which its entries follow Redis 7.0.

use redis::rdb::{Element, RdbError, each_element};
use redis::{Call, Command, Dialect, Keyspace, List, Type};
use ringraft::kv::Kv;
use ringraft_tests::released::SECOND;
use ringraft_tests::steps;
use serde_json::Value as Json;
use testkit::process::data_dir;

const ANSWERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released/45888e6/dialect.json.xz");

/// The commands in the archive's log.
fn logged_commands() -> Vec<Vec<u8>> {
    let archive = SECOND.small_archives().into_iter().find(|archive| archive.name == "dialect").unwrap();
    let dir = data_dir().unwrap();
    let data = format!("--data={}", archive.unpack(dir.path()).unwrap().join("n1").display());
    let output = steps::run(&["log", "dump", "--json", "--entries", &data, "--group=1"]);
    assert!(output.status.success(), "{output:?}");
    let records = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Json>();
    let entries =
        records.flat_map(|record| record.unwrap()["entries"].as_array().cloned().unwrap_or_default());
    let bytes = |entry: Json| {
        let hex = entry["command"].as_str().unwrap();
        Vec::from_iter((0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()))
    };
    entries.map(bytes).filter(|command| !command.is_empty()).collect()
}

fn resp(reply: &Json) -> String {
    match reply {
        Json::String(text) => format!("${}\r\n{text}\r\n", text.len()),
        Json::Array(items) => format!("*{}\r\n{}", items.len(), String::from_iter(items.iter().map(resp))),
        Json::Null => "$-1\r\n".to_owned(),
        number => format!(":{number}\r\n"),
    }
}

fn ask(kv: &Kv, question: &Json) -> String {
    let words =
        Vec::from_iter(question.as_array().unwrap().iter().map(|word| word.as_str().unwrap().as_bytes()));
    let (number, _) = redis::table::find(words[0]).unwrap().work.unwrap();
    let call = Call { writes: false, ..Call::writing(Dialect::Redis7, 0, number, List::slice(&words[1..])) };
    let (mut reply, mut converted) = (Vec::new(), Vec::new());
    kv.read(&Command::Call(call), &mut reply);
    redis::to_proto(&reply, net::resp::Proto::Resp2, &mut converted);
    String::from_utf8(converted).unwrap()
}

/// Whether the release could store a key's value: it had no strings in parts, and one time for each consumer.
fn has_released_form(kv: &Kv, key: &str) -> bool {
    let Some(value) = Keyspace::peek(kv, 0, key.as_bytes()) else { return true };
    let mut is_released = value.kind != Type::LargeString;
    let read = each_element::<RdbError>(value, kv, &mut |element| {
        if let Element::Consumer(_, times) = element {
            is_released &= times.active_ms == Some(times.seen_ms);
        }
        Ok(())
    });
    read.map(|()| is_released).unwrap()
}

#[test]
fn the_log_of_the_second_release_catches_each_place_that_forgets_its_dialect() {
    let commands = logged_commands();
    let answers: Vec<Json> =
        serde_json::from_slice(&testkit::packed::read(ANSWERS.as_ref()).unwrap()).unwrap();
    assert_eq!(answers.len(), 31);
    // Each command with its case. The others make the long string that the cases read.
    let cases = Vec::from_iter(commands.iter().map(|command| {
        let at = command.windows(5).position(|bytes| bytes == b"case:");
        (at.map(|at| &command[at..]), Command::decode(command).unwrap())
    }));
    let mut faults = Vec::new();
    for answer in &answers {
        // A case has the name of its mutant, and its keys are `case:NAME:...`.
        let name: &'static str = answer[0].to_string().leak().split(':').nth(1).unwrap();
        let prefix = format!("case:{name}:");
        let replays_right = |mutant| {
            let mut kv = Kv::new(0..redis::SLOT_COUNT);
            runtime::probe::set_mutant(mutant);
            for (case, command) in &cases {
                if case.is_none_or(|case| case.starts_with(prefix.as_bytes())) {
                    kv.execute(command, &mut Vec::new());
                }
            }
            runtime::probe::set_mutant(None);
            ask(&kv, &answer[0]) == resp(&answer[1]) && has_released_form(&kv, &format!("{prefix}k"))
        };
        if !replays_right(None) {
            faults.push(format!("{prefix} leaves another state than in the release"));
        } else if replays_right(Some(name)) {
            faults.push(format!("the mutant {name} survives"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
