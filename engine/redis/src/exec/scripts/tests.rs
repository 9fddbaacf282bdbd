use super::*;

/// Answers a command with its words.
pub(super) struct Echo;

impl Host for Echo {
    fn call(&mut self, args: &[&[u8]], out: &mut Vec<u8>) {
        *out = match args {
            [b"fail"] => b"-ERR it failed\r\n".to_vec(),
            [b"map"] => b"%1\r\n$1\r\na\r\n:1\r\n".to_vec(),
            [b"panic"] => std::panic::resume_unwind(Box::new("of the host")),
            [b"bulk", text] => [format!("${}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat(),
            [b"nothing"] => b"$-1\r\n".to_vec(),
            [b"score"] => b",1.5\r\n".to_vec(),
            args => [b"+", &args.concat()[..], b"\r\n"].concat(),
        };
    }

    fn permits(&self, args: &[&[u8]]) -> bool {
        args[0] == b"get"
    }
}

pub(super) fn run(text: &str) -> String {
    run_with(text, &[b"one"])
}

/// Runs a script as a task, because the stack of a test's thread is too small for the deepest tables.
fn run_with(text: &str, args: &[&[u8]]) -> String {
    let (text, args) = (text.to_owned(), crate::base::pack::of(args));
    let run = move || run_within(&text, &crate::base::pack::Pack(&args).collect::<Vec<_>>(), &Rc::default());
    let pulse = runtime::pulse::Pulse::new(Default::default, runtime::pulse::UNITS_PER_LOOK);
    pulse.task(run).resume().expect("no task pauses while its clock stands still")
}

pub(super) fn run_within(text: &str, args: &[&[u8]], budget: &Rc<Budget>) -> String {
    let mut scripts = Scripts::default();
    let source = match scripts.keep(text.as_bytes(), budget) {
        Ok(source) => source,
        Err(words) => return words,
    };
    let answer = scripts.run(&source, &Run { keys: &[], args, seed: 1, budget }, &mut Echo);
    String::from_utf8_lossy(&answer).replace("\r\n", "|")
}

/// All lines of a script hold.
pub(super) fn holds(text: &str) {
    assert_eq!(run(&format!("{text} return 'yes'")), "$3|yes|", "{text}");
}

#[test]
fn nothing_outlives_a_script() {
    for (text, error) in [
        ("a = 1", "Attempt to modify a readonly table"),
        ("return a", "Script attempted to access nonexistent global variable 'a'"),
        ("setmetatable(_G, {})", "Attempt to modify a readonly table"),
        ("getmetatable(_G).__index = {}", "Attempt to modify a readonly table"),
        ("redis.call = 1", "Attempt to modify a readonly table"),
        ("cjson.encode = 1", "Attempt to modify a readonly table"),
        ("rawset(string, 'rep', 1)", "Attempt to modify a readonly table"),
        ("getmetatable('').__index = {}", "Attempt to modify a readonly table"),
        ("table.insert(_G, 1)", "Attempt to modify a readonly table"),
        ("setfenv(0, {})", "nonexistent global variable 'setfenv'"),
        ("unpack({}, 0, 2^31 - 1)", "too many results to unpack"),
        ("unpack(nil)", "user_script:1: bad argument #1"),
        ("local t = {} for i = 1, 8000 do t[i] = i end unpack(t)", "user_script:1: too many results"),
        ("dofile('x')", "nonexistent global variable 'dofile'"),
        ("print('x')", "nonexistent global variable 'print'"),
        ("return loadstring(string.dump(function() end))()", "attempt to call a nil value"),
        ("return (", "Error compiling script"),
    ] {
        let answer = run(text);
        assert!(answer.contains(error), "{text}: {answer}");
    }
    let answer = run("\nreturn a");
    assert!(
        answer.starts_with("-ERR user_script:2: Script attempted") && answer.ends_with("on @user_script:2.|")
    );
}

#[test]
fn replies_of_commands_become_lua_values() {
    assert_eq!(run("return redis.call('a', 1, 2.5)"), "+a12.5|");
    let answer = run("\n\nredis.call('fail')");
    assert!(
        answer.starts_with("-ERR it failed script: ") && answer.ends_with(", on @user_script:3.|"),
        "{answer}"
    );
    assert_eq!(run("return redis.pcall('fail')"), "-ERR it failed|");
    holds("assert(redis.pcall('fail').err == 'ERR it failed' and redis.call('x').ok == 'x')");
    holds("assert(redis.call('nothing') == false) redis.setresp(3) assert(redis.call('nothing') == nil)");
    holds("assert(redis.call('map')[2] == 1) redis.setresp(3) assert(redis.call('map').map.a == 1)");
    holds("local ok, error = pcall(redis.call, 'fail') assert(not ok and error == 'ERR it failed')");
    holds("assert(redis.call('score') == '1.5') redis.setresp(3) assert(redis.call('score').double == 1.5)");
    holds("assert(redis.acl_check_cmd('get', 'a') and not redis.acl_check_cmd('del', 'a'))");
    assert!(run("redis.call()").contains("at least one argument"));
    assert!(run("redis.call('a', {})").contains("must be strings or integers"));
}

#[test]
fn values_are_answered_as_replies() {
    for (value, reply) in [
        ("{1, 2.7, {'x'}, nil, 3}", "*3|:1|:2|*1|$1|x|"),
        ("{err = 'MY one\\r\\ntwo'}", "-MY one  two|"),
        ("redis.error_reply('WORD')", "-ERR WORD|"),
        ("redis.error_reply('')", "-ERR|"),
        ("redis.status_reply('GOOD day')", "+GOOD day|"),
        ("{double = 3.25}", ",3.25|"),
        ("{verbatim_string = {format = 'txt', string = 'hi'}}", "=6|txt:hi|"),
        ("{verbatim_string = {format = 't', string = ''}}", "=4|t  :|"),
        ("_G", "*0|"),
        ("true", ":1|"),
        ("ARGV[1]", "$3|one|"),
        ("redis.sha1hex('')", "$40|da39a3ee5e6b4b0d3255bfef95601890afd80709|"),
    ] {
        assert_eq!(run(&format!("return {value}")), reply, "{value}");
    }
    assert!(run("local a = {} a[1] = a return a").ends_with("*1|-ERR reached lua stack limit|"));
    assert_eq!(run("redis.setresp(3) return {true, {map = {a = 1}}}"), "*2|#t|%1|$1|a|:1|");
}

#[test]
fn the_first_line_may_name_the_language() {
    assert_eq!(run("#!lua flags=no-writes,allow-oom\nreturn 1"), ":1|");
    assert!(run("#!python\nreturn 1").contains("Unexpected engine in script shebang: python"));
    assert!(run("#!lua x=1\nreturn 1").contains("Unknown lua shebang option: x=1"));
    assert!(run("#!lua flags=x\nreturn 1").contains("Unexpected flag in script shebang: x"));
}

#[test]
fn tables_become_json_and_come_back() {
    holds(
        r#"
        assert(cjson.encode({1, 'a/"b', true, cjson.null, 0.1}) == '[1,"a\\/\\"b",true,null,0.1]')
        assert(cjson.encode({a = {}}) == '{"a":{}}')
        local back = cjson.decode(' {"a": [1, -5e3, "\\u00e9\\ud83d\\ude00\\n"], "b": null, "c": {"d": false}} ')
        assert(back.a[2] == -5000 and back.a[3] == '\195\169\240\159\152\128\n' and back.b == cjson.null)
        assert(back.c.d == false)
        assert(not pcall(cjson.encode, {[false] = 1}) and not pcall(cjson.encode, {[1] = 1, [1000] = 2}))
        cjson.encode_sparse_array(true)
        assert(cjson.encode({[1000] = 2}) == '{"1000":2}')
        assert(not pcall(cjson.encode, 0/0))
        cjson.encode_max_depth(1)
        assert(not pcall(cjson.encode, {{}}))
    "#,
    );
    for wrong in ["", "[1,", "{\"a\" 1}", "[1] x", "\"abc", "nul", "{1:2}", "\"\\x\""] {
        let answer = run(&format!("return cjson.decode([=[{wrong}]=])"));
        assert!(answer.contains("Expected") && answer.contains("at character"), "{wrong}: {answer}");
    }
    assert!(run("return cjson.decode(('['):rep(2000))").contains("too many nested"));
}

#[test]
fn values_become_message_pack_and_come_back() {
    holds(
        r"
        local function hex(text) return (text:gsub('.', function(c) return ('%02x'):format(c:byte()) end)) end
        assert(hex(cmsgpack.pack(0.1)) == 'cb3fb999999999999a')
        assert(hex(cmsgpack.pack(-1099511627776)) == 'd3ffffff0000000000')
        assert(hex(cmsgpack.pack({1, 200, -1, -200, 70000}, 'a', nil)) == '9501ccc8ffd1ff38ce00011170a161c0')
        local numbers = {0, 127, 128, 255, 256, 65535, 65536, 2^32, 2^40, -32, -33, -129, -40000, -2^33, 0.5, 1e300}
        local back = cmsgpack.unpack(cmsgpack.pack(numbers))
        for at, number in ipairs(numbers) do assert(back[at] == number, number) end
        for _, size in ipairs({31, 32, 255, 256, 65536}) do
            assert(cmsgpack.unpack(cmsgpack.pack(('x'):rep(size))) == ('x'):rep(size))
        end
        local next, one = cmsgpack.unpack_one(cmsgpack.pack(1, 'two'))
        assert(next == 1 and one == 1)
        local last, two = cmsgpack.unpack_limit(cmsgpack.pack(1, 'two'), 1, next)
        assert(last == -1 and two == 'two')
        assert(not pcall(cmsgpack.unpack, '\221\255\255\255\255'))
    ",
    );
}

#[test]
fn structures_and_bits_are_those_of_c() {
    holds(
        r"
        assert(struct.pack('>I2i4', 258, -2) == '\1\2\255\255\255\254')
        assert(struct.pack('<!4bi4', 1, 2) == '\1\0\0\0\2\0\0\0' and struct.size('!8bd') == 16)
        local a, b, c, d, next = struct.unpack('>Hsc2d', struct.pack('>Hsc2d', 65535, 'abc', 'xyz', 1.5))
        assert(a == 65535 and b == 'abc' and c == 'xy' and d == 1.5 and next == 17)
        local text = struct.unpack('Bc0', struct.pack('Bc0', 3, 'abc'))
        assert(text == 'abc')
        assert(not pcall(struct.unpack, 'I4', 'abc') and not pcall(struct.pack, 'q', 1))
        assert(bit.band(0xff, 0x0f, 7) == 7 and bit.bxor(1, 2) == 3 and bit.bnot(0) == -1)
        assert(bit.tobit(0xffffffff) == -1 and bit.tobit(2^32 + 1) == 1)
        assert(bit.lshift(1, 31) == -2147483648 and bit.rshift(-1, 28) == 15 and bit.arshift(-8, 1) == -4)
        assert(bit.tohex(255) == '000000ff' and bit.tohex(-1, -4) == 'FFFF' and bit.rol(0x12345678, 8) == 0x34567812)
    ",
    );
}

#[test]
fn memory_has_an_end_and_the_next_script_runs() {
    let (mut scripts, budget) = (Scripts::default(), &Rc::<Budget>::default());
    let mut run = |text: &str| {
        budget.renew(0);
        let source = scripts.keep(text.as_bytes(), budget).unwrap();
        let run = Run { keys: &[], args: &[], seed: 1, budget };
        String::from_utf8(scripts.run(&source, &run, &mut Echo)).unwrap()
    };
    let answer = run("local all = {} for at = 1, 1000 do all[at] = ('x'):rep(2^20) .. at end return #all");
    assert!(answer.contains("not enough memory"), "{answer}");
    assert_eq!(run("return 1"), ":1\r\n");
}

/// Lua's stack has room for eight thousand values.
#[test]
fn tables_are_as_long_as_scripts_make_them() {
    let reply = run("local all = {} for at = 1, 20000 do all[at] = 'x' .. at end return all");
    assert!(reply.starts_with("*20000|$2|x1|") && reply.ends_with("|x20000|"), "{}", reply.len());
    assert_eq!(run_with("return #ARGV", &[&b"x"[..]; 20_000]), ":20000|");
    holds(
        "local list, map = {}, {} for at = 1, 20000 do list[at] = 'x' .. at map['x' .. at] = at end
        local back = cmsgpack.unpack(cmsgpack.pack({list, map}))
        assert(#back[1] == 20000 and back[2].x20000 == 20000)
        back = cjson.decode(cjson.encode({list, map}))
        assert(#back[1] == 20000 and back[2].x20000 == 20000)",
    );
}

#[test]
fn random_numbers_begin_with_the_seed() {
    holds(
        "math.randomseed(10) local a = math.random() math.randomseed('10') assert(math.random() == a and a < 1)
        for _ = 1, 100 do local n = math.random(3, 5) assert(n >= 3 and n <= 5 and n % 1 == 0) end",
    );
}

#[test]
fn a_full_stack_is_no_crash() {
    let all = "local all = {} for at = 1, 7999 do all[at] = 'x' end";
    assert_eq!(run(&format!("{all} return #redis.call('a', 'b', unpack(all)).ok")), ":8001|");
    holds(&format!("{all} pcall(cmsgpack.pack, unpack(all))"));
    holds(r"assert(not pcall(cmsgpack.unpack, ('\161x'):rep(9000)))");
    holds("assert(not pcall(struct.unpack, ('c1'):rep(9000), ('x'):rep(9000)))");
    let (mut scripts, budget) = (Scripts::default(), &Rc::default());
    (0..8100).for_each(|number| drop(scripts.keep(format!("return {number}").as_bytes(), budget).unwrap()));
    assert_eq!(scripts.count(), 8100);
}

#[test]
fn a_table_that_repeats_another_has_a_bounded_text() {
    let table = "local a = ('x'):rep(2^20) for _ = 1, 15 do a = {a, a, a, a} end";
    assert!(run(&format!("{table} return a")).contains("longer than 32 MiB"));
    assert!(run(&format!("{table} return cmsgpack.pack(a)")).contains("more than 64 MiB"));
}

#[test]
fn calls_work_in_coroutines_and_callbacks_and_with_any_bytes() {
    holds(
        r"assert(redis.call('bulk', '') == '' and redis.call('bulk', '\r\n\0') == '\r\n\0')
        local long = string.rep('x', 3000000)
        assert(redis.call('bulk', long) == long)
        local next = coroutine.wrap(function() for i = 1, 9999 do coroutine.yield(redis.call('bulk', i)) end end)
        for i = 1, 9999 do assert(next() == tostring(i)) end
        assert(string.gsub('bulk a', '(%a+) (%a)', redis.call) == 'a')
        assert(not pcall(redis.call) and not pcall(redis.call, 'a', {}) and redis.pcall('a', nil).err)",
    );
    assert!(run("local a\nreturn redis.call('fail')").ends_with("@user_script:2.|"));
}

#[test]
fn a_panic_of_the_host_passes_lua_and_reaches_the_caller() {
    let panic = std::panic::catch_unwind(|| run("redis.call('panic')")).unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"of the host"));
}
