//! The doc examples of the release, as they were. They are compiled, never called.
#![allow(warnings, clippy::all, clippy::restriction)]

mod root {
    use ringraft::Engine;

    fn main() -> Result<(), Box<dyn std::error::Error>> {
        let engine = Engine::builder(1, "./data")
            .peer(1, "127.0.0.1:7101".parse()?)
            .peer(2, "127.0.0.1:7201".parse()?)
            .peer(3, "127.0.0.1:7301".parse()?)
            .client("127.0.0.1:6101".parse()?)
            .start_kv()?;
        drop(engine);
        Ok(())
    }
}

mod kv {
    use ringraft::Engine;
    use ringraft::kv::{Command, Condition, SlotMap, key_slot};

    fn main() -> Result<(), Box<dyn std::error::Error>> {
        let engine = Engine::builder(1, "./data").peer(1, "127.0.0.1:7101".parse()?).start_kv()?;
        let slots = SlotMap::new(u16::try_from(engine.groups())?);
        let group = |key: &[u8]| engine.group(slots.group(key_slot(key))).expect("every slot has a group");

        let set = Command::Set { key: b"hello", value: b"world", condition: Condition::Always, get: false };
        assert_eq!(group(b"hello").propose_blocking(set.to_vec())?, b"+OK\r\n");
        assert_eq!(
            group(b"hello").query_blocking(Command::Get { key: b"hello" }.to_vec())?,
            b"$5\r\nworld\r\n"
        );
        Ok(())
    }
}

mod map {
    use ringraft::{Batch, Engine, Map, Prefix};

    fn main() -> Result<(), Box<dyn std::error::Error>> {
        let cluster = Engine::local_cluster(1, Map::machine)?;
        let map = Map::new(cluster.group(1));
        map.put("user/7", "ada").wait()?; // on a plain thread; `.await` in a task
        assert!(map.compare_and_set("user/7", Some(b"ada"), Some(b"grace")).wait()?);
        let moved = Batch::new().require("user/7", "grace").delete("user/7").put("user/8", "grace");
        assert!(map.commit(moved).wait()?);
        assert_eq!(map.page(Prefix::new("user/"), 10).wait()?, [(b"user/8".to_vec(), b"grace".to_vec())]);

        let mut watch = map.watch("user/", 0);
        let changes = watch.changes().wait()?;
        assert_eq!(changes[0], (b"user/7".to_vec(), None));
        Ok(cluster.shutdown()?)
    }
}

mod ordered {
    use ringraft::{Engine, Entry, Machine, NotYet, Ordered, Tx, View};

    /// Counts words. The newest count of each stands under the word.
    struct Words;

    impl Machine for Words {
        const NAME: &'static str = "words";
        type Command = String;
        type Reply = u64;
        type Query = String;
        type Answer = Vec<String>;

        fn apply(&self, _entry: &Entry, word: String, tx: &mut Tx<'_>) -> Result<u64, NotYet> {
            let count =
                tx.get(&word)?.map_or(0, |count| u64::from_le_bytes(count.try_into().expect("8 bytes")));
            tx.put(word, (count + 1).to_le_bytes());
            Ok(count + 1)
        }

        /// The first ten words that begin so.
        fn query(&self, prefix: String, view: &View<'_>) -> Result<Vec<String>, NotYet> {
            let words = view.prefix(&prefix).take(10);
            words.map(|word| Ok(String::from_utf8_lossy(word?.0).into_owned())).collect()
        }
    }

    fn main() -> Result<(), Box<dyn std::error::Error>> {
        let cluster = Engine::local_cluster(1, |_group| Ordered::from(Words))?;
        let words = cluster.machine::<Words>(1).ok_or("there is a group 1")?;
        words.propose_blocking(&"raft".to_owned())?;
        assert_eq!(words.propose_blocking(&"raft".to_owned())?, 2);
        assert_eq!(words.query_blocking(&"ra".to_owned())?, ["raft"]);
        Ok(cluster.shutdown()?)
    }
}

mod state_machine {
    fn main() {
        use ringraft::state_machine::{RestoreError, Simple, SimpleMachine, StateMachine};

        #[derive(Default)]
        struct Counter(u64);

        impl SimpleMachine for Counter {
            fn apply(&mut self, _command: &[u8], reply: &mut Vec<u8>) {
                self.0 += 1;
                reply.extend_from_slice(self.0.to_string().as_bytes());
            }
            fn query(&self, _query: &[u8], reply: &mut Vec<u8>) {
                reply.extend_from_slice(self.0.to_string().as_bytes());
            }
            fn save(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.0.to_le_bytes());
            }
            fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
                let bytes = bytes.try_into().map_err(|_| RestoreError::new("a counter has 8 bytes"))?;
                self.0 = u64::from_le_bytes(bytes);
                Ok(())
            }
        }

        let machine: Simple<Counter> = Counter::default().into();
        let mut reply = Vec::new();
        machine.query(b"", &mut reply);
        assert_eq!(reply, b"0");
    }
}
