//! Random requests.

/// Random commands of random arguments, more often right than wrong.
pub(super) struct Generator {
    pub rng: fastrand::Rng,
    /// All keys in one slot, so that MSET works however many groups there are.
    pub one_slot: bool,
}

/// Names, and the kinds of their arguments: see [`Generator::add`].
const COMMANDS: [(&str, &str); 62] = [
    ("GET", "k"),
    ("SET", "kvs"),
    ("SET", "kvs"),
    ("SET", "kvs"),
    ("SETNX", "kv"),
    ("GETSET", "kv"),
    ("GETDEL", "k"),
    ("MGET", "K"),
    ("MSET", "P"),
    ("MSETNX", "P"),
    ("DEL", "K"),
    ("UNLINK", "K"),
    ("EXISTS", "K"),
    ("TOUCH", "K"),
    ("TYPE", "k"),
    ("STRLEN", "k"),
    ("APPEND", "kv"),
    ("GETRANGE", "knn"),
    ("SUBSTR", "knn"),
    ("SETRANGE", "knv"),
    ("INCR", "k"),
    ("DECR", "k"),
    ("INCRBY", "kn"),
    ("DECRBY", "kn"),
    ("INCRBYFLOAT", "F"),
    ("KEYS", "p"),
    ("DBSIZE", ""),
    ("FLUSHALL", ""),
    ("FLUSHDB", ""),
    ("ECHO", "v"),
    ("PING", ""),
    ("SCAN", "S"),
    ("SETBIT", "kob"),
    ("SETBIT", "kob"),
    ("GETBIT", "ko"),
    ("BITCOUNT", "kr"),
    ("BITPOS", "kbr"),
    ("BITOP", "lkK"),
    ("BITFIELD", "kf"),
    ("BITFIELD", "kf"),
    ("BITFIELD_RO", "kf"),
    ("LCS", "kkL"),
    ("RENAME", "kk"),
    ("RENAMENX", "kk"),
    ("COPY", "kkD"),
    ("COPY", "kkD"),
    ("MOVE", "kd"),
    ("SELECT", "d"),
    ("SWAPDB", "dd"),
    ("PEXPIREAT", "ktc"),
    ("PEXPIREAT", "ktc"),
    ("EXPIREAT", "ktc"),
    ("PEXPIRETIME", "k"),
    ("EXPIRETIME", "k"),
    ("PERSIST", "k"),
    ("GETEX", "kx"),
    ("SETEX", "kev"),
    ("PSETEX", "kev"),
    ("EXPIRE", "kec"),
    ("GET", "k"),
    ("SET", "kv"),
    ("PEXPIRETIME", "k"),
];

impl Generator {
    fn key(&mut self) -> Vec<u8> {
        let number = self.rng.u32(..12);
        match (self.one_slot, self.rng.u32(..20)) {
            (true, _) => format!("{{t}}{number}").into_bytes(),
            (false, 0) => Vec::new(),
            (false, 1) => b"bin\0\r\n\xff".to_vec(),
            (false, _) => format!("key:{number}").into_bytes(),
        }
    }

    fn value(&mut self) -> Vec<u8> {
        let words: [&[u8]; 14] = [
            b"",
            b"0",
            b"-1",
            b"12",
            b"007",
            b"+5",
            b" 3",
            b"abc",
            b"3.5",
            b"9223372036854775807",
            b"-9223372036854775808",
            b"9223372036854775806",
            b"$-1\r\n",
            b"-0",
        ];
        match self.rng.u32(..4) {
            0 => (0..self.rng.usize(..30)).map(|_| self.rng.u8(..)).collect(),
            _ => words[self.rng.usize(..words.len())].to_vec(),
        }
    }

    fn number(&mut self) -> Vec<u8> {
        let words =
            ["0", "1", "-1", "5", "-5", "30", "x", "", "9223372036854775807", "-9223372036854775808", "1.5"];
        match self.rng.u32(..3) {
            0 => words[self.rng.usize(..words.len())].into(),
            _ => self.rng.i32(-12..40).to_string().into_bytes(),
        }
    }

    pub fn pattern(&mut self) -> Vec<u8> {
        let pieces =
            ["*", "?", "[a-k]", "[^k]", "key", ":", "1", "[", "]", "\\", "\\*", "[1-", "^", "-", "{t}"];
        let len = self.rng.usize(..5);
        (0..len).flat_map(|_| pieces[self.rng.usize(..pieces.len())].bytes()).collect()
    }

    fn bitfield(&mut self, args: &mut Vec<Vec<u8>>) {
        for _ in 0..self.rng.usize(..5) {
            let kind = ["u8", "i8", "i5", "u1", "i64", "u63", "u64", "x"][self.rng.usize(..8)];
            let offset = ["0", "#1", "#2", "3", "17", "-1"][self.rng.usize(..6)];
            let number = ["0", "1", "-1", "100", "255", "-200", "9223372036854775807"][self.rng.usize(..7)];
            let words: &[&str] = match self.rng.u32(..4) {
                0 => &["GET", kind, offset],
                1 => &["set", kind, offset, number],
                2 => &["INCRBY", kind, offset, number],
                _ => &["OVERFLOW", ["WRAP", "sat", "FAIL", "foo"][self.rng.usize(..4)]],
            };
            args.extend(words.iter().map(|word| word.as_bytes().to_vec()));
        }
    }

    fn set_options(&mut self, args: &mut Vec<Vec<u8>>) {
        while self.rng.u32(..3) == 0 {
            let options = ["NX", "XX", "GET", "nx", "gEt", "foo", "xx"];
            args.push(options[self.rng.usize(..options.len())].into());
        }
        match self.rng.u32(..12) {
            0 => args.push(b"KEEPTTL".to_vec()),
            // Redis counts keys that have expired until it finds them.
            1 => args.extend([b"PXAT".to_vec(), b"4000000000000".to_vec()]),
            2 => args.extend([b"exat".to_vec(), ["5000000000", "x", "-7"][self.rng.usize(..3)].into()]),
            3 => args.extend([b"EX".to_vec(), b"0".to_vec()]),
            _ => {}
        }
    }

    pub fn command(&mut self) -> Vec<Vec<u8>> {
        let (name, kinds) = COMMANDS[self.rng.usize(..COMMANDS.len())];
        // Rarely, or there would never be many keys.
        if name.starts_with("FLUSH") && self.rng.u32(..20) > 0 {
            return vec![b"DBSIZE".to_vec()];
        }
        let mut args = vec![name.as_bytes().to_vec()];
        kinds.bytes().for_each(|kind| self.add(kind, &mut args));
        // For a missing key, Redis accepts even malformed arguments.
        if !matches!(name, "BITCOUNT" | "BITPOS" | "GETEX" | "BITOP") {
            self.damage(&mut args);
        }
        args
    }

    fn pick(&mut self, from: &[&str], args: &mut Vec<Vec<u8>>) {
        let words = from[self.rng.usize(..from.len())].split_whitespace();
        args.extend(words.map(|word| word.as_bytes().to_vec()));
    }

    /// Adds arguments of a kind.
    fn add(&mut self, kind: u8, args: &mut Vec<Vec<u8>>) {
        match kind {
            b'k' => args.push(self.key()),
            b'K' => {
                let len = self.rng.usize(1..5);
                args.extend((0..len).map(|_| self.key()));
            }
            b'P' => {
                for _ in 0..self.rng.usize(1..4) {
                    args.extend([self.key(), self.value()]);
                }
            }
            b'v' => args.push(self.value()),
            b'n' => args.push(self.number()),
            b'p' => args.push(self.pattern()),
            b's' => self.set_options(args),
            b'f' => self.bitfield(args),
            b'd' => self.pick(&["0", "0", "0", "1", "1", "15", "16", "x"], args),
            b'o' => self.pick(&["0", "7", "8", "100", "-1", "x", "99999999999"], args),
            b'b' => self.pick(&["0", "1", "2"], args),
            b'l' => self.pick(&["AND", "or", "XOR", "NOT", "foo"], args),
            b't' => self.pick(&["4000000000000", "4000000000001", "5000000000000", "5", "-7", "x"], args),
            b'c' => self.pick(&["", "", "NX", "xx", "GT", "LT", "foo"], args),
            b'D' => self.pick(&["", "DB 0", "DB 1", "replace", "db x"], args),
            b'L' => self.pick(&["", "LEN", "IDX", "IDX WITHMATCHLEN", "idx MINMATCHLEN 2", "foo"], args),
            b'x' => self.pick(&["PXAT 4000000000001", "exat 5", "PERSIST", ""], args),
            b'e' => self.pick(&["0", "-5", "x", "9223372036854775807"], args),
            b'r' => self.pick(&["", "3 9", "0 -1", "-7 -10", "2 30 BIT", "-9 -1 byte", "5 2"], args),
            // Small numbers, under a key of their own: Redis shows how it rounds larger ones.
            b'F' => self.pick(
                &[
                    "{t}fraction 1.5",
                    "{t}fraction -0.1",
                    "{t}fraction -1.4",
                    "{t}fraction x",
                    "{t}fraction 1e0",
                ],
                args,
            ),
            b'S' => self.pick(&["0 COUNT 99999"], args),
            _ => unreachable!("a kind of the table"),
        }
    }

    /// Sometimes an argument too many or too few, often a name in mixed case.
    fn damage(&mut self, args: &mut Vec<Vec<u8>>) {
        match self.rng.u32(..40) {
            0 => args.push(b"extra".to_vec()),
            1 if args.len() > 1 => drop(args.pop()),
            2 => args[0].push(b'x'),
            _ => {}
        }
        for letter in &mut args[0] {
            if self.rng.bool() {
                letter.make_ascii_lowercase();
            }
        }
    }
}
