-- What scripts find: Lua's own functions and Redis's libraries. They can read them and not change them.
--
-- `given` holds what this program brings; the functions in `fallible` answer `true` and their results, or `false` and what is wrong.
--
-- A stopped script must not go on, so whatever catches errors calls `spend`, which raises one again. Lua's own functions are replaced
-- where their time is not bounded by the memory that a script has.
local given, fallible, register_function = ...

local READONLY = "Attempt to modify a readonly table"
local lua, error, getmetatable, next, pairs, rawget, rawset = _G, error, getmetatable, next, pairs, rawget, rawset
local setmetatable, tostring, type, xpcall = setmetatable, tostring, type, xpcall
local concat = table.concat
local pcall, select, tonumber, unpack = pcall, select, tonumber, unpack
local memory = collectgarbage
local spend, is_stopped, is_native = given.budget.spend, given.budget.is_stopped, given.budget.is_native
local count_resumption, compile = given.budget.count_resumption, given.compile

-- The globals of scripts, and of the functions below.
local environment = {}
setfenv(1, environment)

-- By each table that scripts see: the one behind it.
local behind = {}

-- What scripts get for the metatable of such a table.
local sealed = {}

local function refuse() error(READONLY, 2) end

local function guard(inner)
    local outer = setmetatable({}, { __index = inner, __newindex = refuse, __metatable = sealed })
    behind[outer] = inner
    return outer
end

setmetatable(sealed, { __newindex = refuse, __metatable = sealed })
behind[sealed] = {}

local globals = {}
for name in ("_VERSION assert error getmetatable ipairs rawequal select tonumber tostring type"):gmatch("%S+") do
    globals[name] = lua[name]
end
for name, value in pairs(given.math) do
    lua.math[name] = value
end
for _, name in pairs({ "coroutine", "math", "string", "table" }) do
    globals[name] = guard(lua[name])
end
globals.os = guard({ clock = given.clock })
getmetatable("").__metatable = sealed

function globals.setmetatable(of, meta)
    if behind[of] then error(READONLY, 2) end
    return setmetatable(of, meta)
end

function globals.rawset(of, name, value)
    if behind[of] then error(READONLY, 2) end
    return rawset(of, name, value)
end

local insert, remove, sort = lua.table.insert, lua.table.remove, lua.table.sort

-- Lua's own functions move at most this many elements. The length of a table with holes, or a negative place, can mean billions.
local MOVES_MAX = 2^20

-- A place as Lua's C functions take it, or nothing if they refuse it.
local function place_of(value)
    local number = tonumber(value)
    if not number then return end
    if not (number >= -2^31 and number < 2^31) then error("bad argument #2 (position out of bounds)", 3) end
    return number >= 0 and number - number % 1 or number + -number % 1
end

function lua.table.insert(of, ...)
    if behind[of] then error(READONLY, 2) end
    local place = select("#", ...) == 2 and type(of) == "table" and place_of((...))
    local moves = place and #of - place or 0
    if moves > MOVES_MAX then
        for at = #of, place, -1 do rawset(of, at + 1, rawget(of, at)) end
        rawset(of, place, (select(2, ...)))
        return
    end
    if moves > 100 then spend(moves) end
    return insert(of, ...)
end

function lua.table.remove(of, given_place)
    local place = given_place and type(of) == "table" and place_of(given_place)
    local moves = place and place > 0 and #of - place or 0
    if moves > MOVES_MAX then
        local removed = rawget(of, place)
        for at = place, place + moves do rawset(of, at, rawget(of, at + 1)) end
        return removed
    end
    if moves > 100 then spend(moves) end
    return remove(of, given_place)
end

local function is_less(a, b) return a < b end

-- The order is always a function in Lua, so that the hook sees each comparison.
function lua.table.sort(list, order)
    if type(order) == "function" and is_native(order) then
        return sort(list, function(a, b) return (order(a, b)) end)
    end
    return sort(list, order == nil and is_less or order)
end

function lua.table.foreach(of, visit)
    for name, value in next, of do
        local result = visit(name, value)
        if result ~= nil then return result end
    end
end

function lua.table.foreachi(list, visit)
    for at = 1, #list do
        local result = visit(at, rawget(list, at))
        if result ~= nil then return result end
    end
end

-- Raises what a function of `string` has found wrong at the line of its caller, which stands behind a tail call.
local function placed(is_done, ...)
    if is_done then return ... end
    error((...), is_done == false and 3 or 0)
end

for _, name in pairs({ "find", "match", "rep" }) do
    local call = given.string[name]
    lua.string[name] = function(...) return placed(call(...)) end
end

local next_match, substitute = given.string.gmatch, given.string.gsub

function lua.string.gmatch(text, pattern)
    local offset = 0
    local function found(is_done, next_offset, ...)
        if not is_done then error(next_offset, 3) end
        offset = next_offset or offset
        return ...
    end
    local is_done, problem = next_match(text, pattern, 2^53)
    if not is_done then error(problem, 2) end
    return function() return found(next_match(text, pattern, offset)) end
end
lua.string.gfind = lua.string.gmatch

local function index(of, name) return of[name] end

function lua.string.gsub(text, pattern, with, most)
    local replacement = with
    if type(with) == "function" then
        replacement = function(...) return pcall(with, ...) end
    elseif type(with) == "table" then
        replacement = function(name) return pcall(index, with, name) end
    end
    return placed(substitute(text, pattern, replacement, most))
end

local function unless_stopped(is_done, ...)
    if not is_done then spend(10) end
    return is_done, ...
end

local resume, wrap = lua.coroutine.resume, lua.coroutine.wrap

function lua.coroutine.resume(...)
    count_resumption()
    return unless_stopped(resume(...))
end

function lua.coroutine.wrap(body)
    local wrapped = wrap(body)
    return function(...)
        count_resumption()
        return wrapped(...)
    end
end

-- The error that stops a script comes from the hook. A handler would run inside the hook, where no hook interrupts it.
function globals.xpcall(body, handler)
    return unless_stopped(xpcall(body, function(raised)
        if is_stopped() then return raised end
        return handler(raised)
    end))
end

-- Checks the range first, because Lua's own count of results can overflow.
function globals.unpack(list, first, last)
    if type(list) ~= "table" then error("bad argument #1 to 'unpack' (table expected, got " .. type(list) .. ")", 2) end
    if first == nil and last == nil then -- each argument takes the room of a result
        if #list >= 8000 then error("too many results to unpack", 2) end
        return unpack(list)
    end
    local from, to = tonumber(first) or 1, tonumber(last) or #list
    if from > to then return end
    if not (to - from < 7997 and from >= -2^31 and to < 2^31) then error("too many results to unpack", 2) end
    return unpack(list, first, last)
end

local function caught(is_done, ...)
    if is_done then return true, ... end
    spend(10)
    local raised = ...
    if type(raised) == "table" and type(raised.err) == "string" then return false, raised.err end
    return false, raised
end

-- Answers the error of a command as a string.
function globals.pcall(...)
    return caught(pcall(...))
end

function globals.rawget(of, name)
    return rawget(behind[of] or of, name)
end

function globals.next(of, name)
    return next(behind[of] or of, name)
end

function globals.pairs(of)
    if behind[of] then return globals.next, of, nil end
    return pairs(of)
end

function globals.collectgarbage(what)
    return what == "count" and memory("count") or 0
end

function globals.gcinfo()
    return memory("count")
end

function globals.loadstring(text, name)
    if type(text) ~= "string" and type(text) ~= "number" then
        error("bad argument #1 to 'loadstring' (string expected, got " .. type(text) .. ")", 2)
    end
    return compile(text, name or text)
end

-- The pieces are joined first, because no script may run while Lua parses.
function globals.load(pieces, name)
    local all = {}
    for piece in pieces do
        if piece == "" then break end
        all[#all + 1] = piece
    end
    return globals.loadstring(concat(all), name)
end

local function result(is_done, ...)
    if is_done then return ... end
    error((...), 0)
end

-- `bridged` makes a function that runs a command, or only checks the right to it. Its fallback returns what is no short scalar.
-- `last_reply` is told whether an error will be raised. Without that argument it gives what was wrong with a check.
local redis, inputs, bridged, last_reply = given.redis, given.calling.inputs, given.calling.bridged, given.calling.last_reply

redis.call = bridged(false, function()
    local reply, has_failed = last_reply(true)
    if has_failed then error(reply) end
    return reply
end)
redis.pcall = bridged(false, function() return (last_reply(false)) end)
redis.acl_check_cmd = bridged(true, function() error(last_reply(), 0) end)

for library, functions in pairs(fallible) do
    local all = given[library] or {}
    for name, call in pairs(functions) do
        all[name] = function(...) return result(call(...)) end
    end
    globals[library] = guard(all)
end

local strict = {
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
}
globals._G = environment
globals.server = globals.redis -- Valkey's name
setmetatable(globals, strict)

-- The globals of a library while it loads.
local loading = { register_function = function(...) return result(register_function(...)) end, log = redis.log }
for name, value in pairs(redis) do
    if name:find("^LOG_") or name:find("^REDIS_") then loading[name] = value end
end
loading = setmetatable({ redis = guard(setmetatable(loading, strict)) }, strict)
loading.server = loading.redis

local visible = { __index = globals, __newindex = refuse, __metatable = sealed }
behind[setmetatable(environment, visible)] = globals

local function failed(what) return what end

-- Runs a script, or a function of a library.
local function run(code, is_function)
    local keys, args = inputs()
    visible.__index = globals
    if is_function then return xpcall(function() return code(keys, args) end, failed) end
    globals.KEYS, globals.ARGV = keys, args
    local is_done, answer = xpcall(code, failed)
    globals.KEYS, globals.ARGV = nil, nil
    return is_done, answer
end

-- Runs the code of a library.
local function load(code)
    visible.__index = loading
    return xpcall(code, failed)
end

return environment, run, load, compile
