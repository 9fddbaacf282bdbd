//! Scripts that run long or strain Lua: they are stopped, and the process lives.

use std::rc::Rc;
use std::time::Duration;

use runtime::pulse::{Pulse, Task, UNITS_PER_LOOK};

use super::tests::{Echo, holds, run, run_within};
use super::{Budget, Run, Scripts, Stopped};

/// A table whose length is 2^29, with few elements.
const SPARSE: &str = "local keys = {} for n = 29, 0, -1 do keys[#keys + 1] = '[' .. 2^n .. ']=1' end
    local t = loadstring('return {' .. table.concat(keys, ',') .. '}')() assert(#t == 2^29)";

/// Each of these would run for minutes, or for ever.
fn endless() -> Vec<String> {
    let spin = "function() while true do end end";
    let json = "cjson.encode({{a = 1, b = {2, 'three'}}, ('x'):rep(9999)})";
    let nested = "local t = {} for _ = 1, 15 do t = {t, t, t, t, t, t} end";
    let mut all: Vec<String> = [
        "while true do end",
        "while true do pcall(SPIN) end",
        "xpcall(SPIN, SPIN)",
        "xpcall(error, SPIN)",
        "while true do xpcall(SPIN, function() return 1 end) end",
        "coroutine.resume(coroutine.create(SPIN)) while true do pcall(SPIN) end",
        "while true do coroutine.resume(coroutine.create(SPIN)) end",
        "while true do pcall(coroutine.wrap(SPIN)) end",
        "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(60)",
        "return setmetatable({}, {__index = SPIN}).x",
        "return tostring(setmetatable({}, {__tostring = SPIN}))",
        "while true do pcall(string.gsub, 'a', 'a', SPIN) end",
        "load(function() return ' ' end)",
        "loadstring('while true do ' .. ('do break end '):rep(5e5) .. 'end')",
        "return ((' '):rep(1e6) .. 'x'):match('(.-)%s*$y')",
        "return ('a'):rep(60):find(('a*'):rep(30) .. 'b')",
        "return ('('):rep(1e6):gsub('%b()', '')",
        "for _ in ('a'):rep(1e6):gmatch('a*b') do end",
        "return ('a'):rep(1e6):find('[' .. ('b'):rep(1e6) .. ']')",
        "local a, b = ('x'):rep(2^22), ('y'):rep(2^22) while true do local _ = a .. b end",
        "local a = ('\\0'):rep(2^16) local b = a .. 'x' while a < b do end",
        "local a = ('x'):rep(2^20) while true do a:upper() end",
        "while true do local _ = ('x'):rep(2^22) end",
        "local t = {} for at = 1, 999 do t[at] = ('x'):rep(999) end while true do table.concat(t) end",
        "local t, a = {}, ('x'):rep(2^22) for at = 1, 2e4 do t[at] = a end table.sort(t)",
        "table.insert({}, -2^31, 1)",
        "SPARSE table.insert(t, 1, 1)",
        "SPARSE table.remove(t, 1)",
        "SPARSE table.foreachi(t, function() end)",
        "local text = JSON while true do cjson.decode(text) end",
        "NESTED while true do pcall(cjson.encode, t) end",
        "NESTED while true do pcall(cmsgpack.pack, t) end",
        "local format = ('x'):rep(2^22) while true do struct.size(format) end",
        "while true do pcall(redis.call, 'fail') end",
        "NESTED return t",
    ]
    .map(|text| {
        text.replace("SPIN", spin).replace("SPARSE", SPARSE).replace("JSON", json).replace("NESTED", nested)
    })
    .into();
    all.push(format!("while true do {} end", "do break end ".repeat(500_000)));
    all
}

/// A script as a task on the real clock, which answers why it was stopped.
fn task(pulse: &Pulse, text: &str, limit_ms: u64) -> Task<Result<Stopped, String>> {
    let text = text.to_owned();
    pulse.task(move || {
        let budget = Rc::new(Budget::default());
        budget.renew(limit_ms);
        let answer = run_within(&text, &[], &budget);
        budget.stopped().ok_or(answer)
    })
}

#[test]
fn no_script_outlasts_its_time() {
    let pulse = Pulse::new(runtime::now, UNITS_PER_LOOK);
    for text in endless() {
        let mut task = task(&pulse, &text, 40);
        let stopped = std::iter::repeat_with(|| (pulse.begin_turn(), task.resume()).1).flatten().next();
        assert_eq!(stopped, Some(Ok(Stopped::Timeout(Duration::from_millis(40)))), "{text:.200}");
    }
}

#[test]
fn every_long_script_pauses_and_takes_a_kill() {
    let pulse = Pulse::new(runtime::now, UNITS_PER_LOOK);
    for text in endless() {
        let mut task = task(&pulse, &text, 0);
        let mut turns = std::iter::repeat_with(|| pulse.begin_turn());
        assert_eq!(turns.by_ref().take(5).find_map(|()| task.resume()), None, "{text:.200}");
        assert!(task.kill(), "{text:.200}");
        assert_eq!(turns.find_map(|()| task.resume()), Some(Ok(Stopped::Killed)), "{text:.200}");
    }
}

/// The faults that Redis has repaired in its Lua and its libraries, and their like.
#[test]
fn no_script_ends_the_process() {
    let parameters = (0..100).map(|at| format!("p{at}")).collect::<Vec<_>>().join(",");
    let varargs = format!(
        "local function f({parameters}, ...) return ... end for _ = 1, 99 do coroutine.wrap(function() f() end)() end return 1"
    );
    for (text, answer) in [
        // The matcher's recursion.
        ("return #string.match(('a'):rep(50000), ('a?'):rep(50000))", ":50000|"),
        ("return string.match(('a'):rep(300000), ('a?'):rep(300000))", "pattern too complex"),
        ("local function f() return (('a'):gsub('a', f)) end f()", "stack overflow"),
        // CVE-2014-5461: the stack of a function with many parameters and `...`.
        (varargs.as_str(), ":1|"),
        // CVE-2015-4335: compiled code.
        ("return select(2, loadstring(string.dump(function() end)))", "compiled code is not loaded"),
        (
            "local code = {string.dump(function() end)} return select(2, load(function() return table.remove(code) end))",
            "compiled code",
        ),
        ("\x1bLua", "compiled code is not loaded"),
        // CVE-2018-11218, CVE-2022-24834: the stack and the buffers of cmsgpack and cjson.
        ("return cmsgpack.unpack(('\\1'):rep(2^24))", "too many results"),
        ("return cmsgpack.unpack(('\\145'):rep(2^20))", "Too many nested"),
        ("return cjson.encode(('/'):rep(2^25 + 2^20))", "more than 64 MiB"),
        ("cjson.encode_sparse_array(false, 2^62) return cjson.encode({1, 2, 3, 4})", "[1,2,3,4]"),
        // CVE-2018-11219, CVE-2020-14147: sizes and offsets of struct.
        ("return struct.pack('>I2147483648', 1)", "integral size overflow"),
        ("return struct.unpack('bc0', '\\1', 2^63)", "data string too short"),
        ("return struct.unpack(('b'):rep(2^22), ('x'):rep(2^22))", "too many results"),
        ("local a = ('x'):rep(2^25) return struct.pack('ssss', a, a, a, a)", "more than 64 MiB"),
        // CVE-2024-31449: the width of bit.tohex.
        ("return bit.tohex(65535, -2^31)", "0000FFFF"),
        // CVE-2024-46981: finalizers. Only userdata have them, and a script can make none.
        ("return newproxy(true)", "nonexistent global variable 'newproxy'"),
        ("return type(getmetatable(select(2, pcall(math.random, 2, 1))))", "boolean"),
        (
            "setmetatable({}, {__gc = function() while true do end end}) for _ = 1, 1e5 do local _ = {} end return 1",
            ":1|",
        ),
        // CVE-2025-46817: the range of unpack.
        ("return unpack({1}, -2^31, 2^31 - 1)", "too many results"),
        ("return unpack({1}, 0/0, 1)", "too many results"),
        // CVE-2025-46818: the metatables of basic types.
        ("setmetatable(cjson.null, {})", "table expected"),
        ("return getfenv(1)", "nonexistent global variable 'getfenv'"),
        // CVE-2025-46819: long brackets.
        (
            "local signs = ('='):rep(2^20) return loadstring('return [' .. signs .. '[x]' .. signs .. ']')()",
            "$1|x|",
        ),
        // CVE-2025-49844: the collector while Lua parses.
        (
            "local text = ('local _ = {} '):rep(150) for n = 1, 999 do loadstring(text, n .. '\\0x')() end return 1",
            ":1|",
        ),
        // Depth and size.
        ("local function f() return 1 + f() end f()", "stack overflow"),
        ("local function f() coroutine.wrap(f)() end f()", "stack overflow"),
        ("return select(2, loadstring(('('):rep(9999)))", "too many syntax levels"),
        ("return #(''):rep(2^53)", ":0|"),
        ("return ('x'):rep(2^53)", "not enough memory"),
        ("return ('x'):rep(999):gsub('.', ('y'):rep(2^20))", "not enough memory"),
        (
            "local big = ('x'):rep(2^25) local function f() local n = 0
            return (('aaaa'):gsub('a', function() n = n + 1 return n < 4 and big or f() end)) end f()",
            "not enough memory",
        ),
    ] {
        let got = run(text);
        assert!(got.contains(answer), "{text:.200}: {got:.300}");
    }
}

#[test]
fn garbage_does_not_count_against_the_memory() {
    holds(
        "local kept = {} for at = 1, 100 do kept[at] = ('x'):rep(2^20 + at) end
        for at = 1, 300 do local _ = kept[1]:sub(at) end",
    );
}

#[test]
fn a_large_script_leaves_no_memory_behind() {
    let (mut scripts, budget, arg) = (Scripts::default(), &Rc::default(), vec![b'x'; 20 << 20]);
    for end in ["return 1", "error('half way')"] {
        let text = format!("local t = {{}} for at = 1, 40 do t[at] = ('x'):rep(2^20 + at) end {end}");
        let source = scripts.keep(text.as_bytes(), budget).unwrap();
        scripts.run(&source, &Run { keys: &[], args: &[&arg], seed: 1, budget }, &mut Echo);
        let used_bytes = scripts.machine.as_ref().unwrap().used_bytes();
        assert!(used_bytes < 4 << 20, "{end}: {used_bytes}");
    }
}

#[test]
fn replaced_functions_do_what_those_of_lua_do() {
    let cases = r"
        local seed, lines = 1, {}
        local function pick(all) seed = seed * 16807 % 2147483647 return all[seed % #all + 1] end
        local function some(all, counts) local out = '' for _ = 1, pick(counts) do out = out .. pick(all) end return out end
        local function note(is_done, ...)
            local all = {tostring(is_done), select('#', ...)}
            for at = 1, select('#', ...) do all[#all + 1] = tostring((select(at, ...))) end
            if not is_done then all[3] = all[3]:sub(-15) end
            lines[#lines + 1] = table.concat(all, ' ')
        end
        local items = {'a', 'b', 'a', '.', '.', '%a', '%S', '%d', '%z', '%W', '%p', '[ab]', '[^a]', '[a-c]', '[]]', '[%a-]', '[', ']',
            '*', '*', '+', '-', '-', '?', '(', ')', '(.)', '(a*)', '(.-)', '()', '^', '$', '%1', '%2', '%b()', '%f[a]', '%', '\0', ' '}
        local bytes = {'a', 'a', 'b', 'c', '1', ' ', '(', ')', ']', '-', '\0', '\11', '\200', '^'}
        for _ = 1, 4000 do
            local text, pattern = some(bytes, {0, 1, 3, 6, 9}), some(items, {0, 1, 2, 2, 3, 4, 6})
            local from = pick({1, 1, 1, 0, 2, -2, -99, 99, '2'})
            lines[#lines + 1] = ('%q %q'):format(text, pattern)
            note(pcall(string.find, text, pattern, from, pick({false, false, true})))
            note(pcall(string.match, text, pattern, from))
            local with = pick({'x', '%0%0', '%1', '%2', '%%', '%', 5, {a = 'A', b = false, c = true}, string.upper, function() end})
            note(pcall(string.gsub, text, pattern, with, pick({99, 99, 1, 0})))
            note(pcall(function()
                local all = ''
                for first, second in text:gmatch(pattern) do all = all .. first .. ',' .. tostring(second) .. ';' end
                return all
            end))
            local list, place = {3, 1, 2}, pick({-1.5, 0, 1, 2.5, 4, 6, '2'})
            table.insert(list, place, 9)
            note(true, table.remove(list, pick({0, 1, 3, 9})), list[-1], list[0], list[1], list[2], list[3], list[4])
            note(pcall(string.rep, text, place))
        end
        local list = {3, 1, 2}
        table.sort(list)
        note(true, table.concat(list), table.foreachi(list, math.max), table.foreach({a = 1}, string.rep), table.remove({}))
        note(xpcall(function() error({}) end, type))
        note(true, coroutine.wrap(function(a) return coroutine.yield(a, 2) end)(1))
        note(true, select(2, pcall(string.gsub, 'a', 'a', function() error(list) end)) == list)
        return table.concat(lines, '\n')";
    let lua = mlua::Lua::new();
    let stock: mlua::LuaString = lua.load(cases).eval().unwrap();
    let (stock, ours) = (stock.to_string_lossy(), run(cases));
    let ours: Vec<&str> = ours.split_once('|').unwrap().1.trim_end_matches('|').lines().collect();
    for (at, line) in stock.lines().enumerate() {
        assert_eq!(ours[at], line, "after {:?}", &ours[at.saturating_sub(6)..at]);
    }
    let answer = run("\nlocal at = ('a'):find({})");
    assert!(
        answer.starts_with("-ERR user_script:2: bad argument #2 to 'find' (string expected, got table)"),
        "{answer}"
    );
}
