//! How a group's leader decides a [replayed batch](crate::rdb::Replay).

use net::resp::{parse_integer, reply};

use crate::data::keyspace::Keyspace;
use crate::exec::deciding::{Caller, Decision, OUT_OF_REACH};
use crate::exec::scripts::Host;

fn names_keys(command: &[&[u8]]) -> bool {
    let row = command
        .first()
        .and_then(|name| crate::front::table::find(name))
        .filter(|row| row.takes(command.len()));
    row.is_some_and(|row| row.called(command).keys.of(command).next().is_some())
}

impl Decision<'_, '_> {
    pub(super) fn replay(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        let (number, steps) = crate::data::rdb::replay::parse(args).ok_or("ERR syntax error")?;
        if !matches!(steps[..], [(_, command)] if names_keys(command)) {
            if self.is_borrowed {
                return Err("ERR only a replayed batch of one command may span groups".to_owned());
            }
            self.reach = None; // each group gets its own FLUSHDB, and the batch has waited for all locks
        }
        let marker = args[1];
        let last = self.keys.get(0, marker).and_then(|last| parse_integer(last.for_parsing()));
        match last.and_then(|last| number.checked_sub(last)) {
            Some(0) => {}
            Some(1) => {
                // The marker is removed meanwhile, or SWAPDB would move it.
                self.write_own(&[b"del", marker]);
                for (db, command) in steps {
                    if let Err(words) = self.replay_one(db, command) {
                        if words == OUT_OF_REACH {
                            return Err(words);
                        }
                        let start: Vec<_> = command
                            .iter()
                            .take(2)
                            .map(|word| word[..word.len().min(128)].escape_ascii().to_string())
                            .collect();
                        return Err(self.refused.insert(format!("{words} (in {})", start.join(" "))).clone());
                    }
                }
                self.write_own(&[b"set", marker, args[2]]);
            }
            _ => {
                return Err(format!(
                    "ERR the batch is out of turn: the key {} was changed or removed",
                    marker.escape_ascii()
                ));
            }
        }
        reply::ok(out);
        Ok(())
    }

    fn replay_one(&mut self, db: u8, command: &[&[u8]]) -> Result<(), String> {
        let mut caller = Caller::new(self, db);
        if command.len() > 1 && command[0].eq_ignore_ascii_case(b"function") && caller.permits(command) {
            return self.function(command, &mut Vec::new());
        }
        let mut reply = Vec::new();
        caller.call(command, &mut reply);
        match reply.strip_prefix(b"-") {
            Some(error) => Err(String::from_utf8_lossy(error.trim_ascii_end()).into_owned()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::test_keys::TestKeys;
    use crate::{Call, Command, Decider, List};

    fn replay(keys: &mut TestKeys, line: &str) -> String {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let (number, _) =
            crate::front::table::find(crate::data::rdb::REPLAY.as_bytes()).unwrap().work.unwrap();
        let command =
            Command::Run(Call { time_ms: 0, writes: true, db: 0, number, args: List::slice(&args) }).to_vec();
        let decided = Decider::default().decide(keys, 0, &mut [&command[..]].into_iter()).remove(0);
        if let Some(entry) = decided.entry {
            assert!(crate::execute(keys, &Command::decode(&entry).unwrap(), &mut Vec::new()));
        }
        String::from_utf8(decided.reply).unwrap()
    }

    #[test]
    fn a_batch_is_applied_once_in_its_turn_and_whole() {
        let mut keys = TestKeys::default();
        keys.run("set m 10");
        for (line, reply, count) in [
            ("m 11 0 1 flushall 0 2 incr n", "+OK", 1),
            ("m 12 0 2 incr n", "+OK", 2),
            ("m 12 0 2 incr n", "+OK", 2),
            ("m 11 0 2 incr n", "-ERR the batch is out of turn", 2),
            ("m 14 0 2 incr n", "-ERR the batch is out of turn", 2),
            ("gone 1 0 2 incr n", "-ERR the batch is out of turn", 2),
            ("m 13 0 2 incr n 0 3 rpush n x", "-WRONGTYPE", 2),
            ("m 13 0 3 incr n", "-ERR syntax", 2),
            ("m 13 0 2 incr n", "+OK", 3),
        ] {
            assert!(replay(&mut keys, line).starts_with(reply), "{line}");
            assert_eq!(keys.run("get n"), format!("$1\r\n{count}\r\n"), "{line}");
        }
    }
}
