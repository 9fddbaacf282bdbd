-- What scripts find: Lua's own functions and Redis's libraries. They can read them and not change them.
--
-- `given` holds what this program brings; the functions in `fallible` answer `true` and their results, or `false` and what is wrong.
local given, fallible, register_function = ...

local READONLY = "Attempt to modify a readonly table"
local lua, error, getmetatable, next, pairs, rawget, rawset = _G, error, getmetatable, next, pairs, rawget, rawset
local loadstring, setmetatable, tostring, type, xpcall = loadstring, setmetatable, tostring, type, xpcall
local concat, byte = table.concat, string.byte
local pcall, select, tonumber, unpack = pcall, select, tonumber, unpack
local memory = collectgarbage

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
for name in ("_VERSION assert error getmetatable ipairs rawequal select tonumber tostring type xpcall"):gmatch("%S+") do
    globals[name] = lua[name]
end
for name, value in pairs(given.math) do
    lua.math[name] = value
end
for _, name in pairs({ "coroutine", "math", "string", "table" }) do
    globals[name] = guard(lua[name])
end
getmetatable("").__metatable = sealed

function globals.setmetatable(of, meta)
    if behind[of] then error(READONLY, 2) end
    return setmetatable(of, meta)
end

function globals.rawset(of, name, value)
    if behind[of] then error(READONLY, 2) end
    return rawset(of, name, value)
end

local insert = lua.table.insert
function lua.table.insert(of, ...)
    if behind[of] then error(READONLY, 2) end
    return insert(of, ...)
end

-- Checks the range first, because Lua's own count of results can overflow.
function globals.unpack(list, first, last)
    if first == nil and last == nil then return unpack(list) end -- each argument takes the room of a result
    if type(list) == "table" then
        local from, to = tonumber(first) or 1, tonumber(last) or #list
        if from > to then return end
        if not (to - from < 8000 and from >= -2^31 and to < 2^31) then error("too many results to unpack", 2) end
    end
    return unpack(list, first, last)
end

local function caught(is_done, ...)
    if is_done then return true, ... end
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

-- Compiled code could do anything.
function globals.loadstring(text, name)
    if type(text) == "string" and byte(text) == 27 then return nil, "compiled code is not loaded" end
    return loadstring(text, name)
end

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

-- The functions that carry out and check commands, while a script runs. A command travels as a table: it may fill the stack.
local carry_out, permits
local redis = given.redis

function redis.call(...)
    local reply, has_failed = carry_out(true, { ... }, select("#", ...))
    if has_failed then error(reply) end
    return reply
end

function redis.pcall(...)
    return (carry_out(false, { ... }, select("#", ...)))
end

function redis.acl_check_cmd(...)
    return result(permits({ ... }, select("#", ...)))
end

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
local function run(code, is_function, keys, args, call, check)
    visible.__index, carry_out, permits = globals, call, check
    if is_function then return xpcall(function() return code(keys, args) end, failed) end
    rawset(globals, "KEYS", keys)
    rawset(globals, "ARGV", args)
    return xpcall(code, failed)
end

-- Runs the code of a library.
local function load(code)
    visible.__index = loading
    return xpcall(code, failed)
end

return environment, run, load
