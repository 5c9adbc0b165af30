-- Builds the globals of scripts, and returns them with the functions that run a script and a library.
--
-- Scripts see only the names that are listed here. Each table that outlives a run is behind a read-only proxy. Lua's
-- hook does not run inside C functions, so the guards below charge the work of those that can take long.

local request_check = ...
local caught, charge, charge_bytes, line = host.caught, host.charge, host.charge_bytes, host.line
local error, next, pcall, rawget, rawset, select = error, next, pcall, rawget, rawset, select
local setmetatable, tonumber, type, unpack, xpcall = setmetatable, tonumber, type, unpack, xpcall
local coroutine, redis, tostring = coroutine, redis, tostring

local READ_ONLY = "Attempt to modify a readonly table"
-- Differences of two such positions fit into C's int (CVE-2025-46817).
local POSITION_MAX = 2 ^ 30 - 1
-- Less work is left to the next hook.
local FREE_BYTES, FREE_ITEMS, FREE_ARGUMENTS = 1024, 32, 2
-- An item of `table.concat` may be a number that must be formatted.
local JOINED_ITEM_INSTRUCTIONS = 32
-- A new coroutine runs this many instructions before its first hook.
local COROUTINE_INSTRUCTIONS = 100

local globals = {}
for _, name in ipairs({
  "_VERSION", "assert", "error", "getmetatable", "ipairs", "next", "pairs", "rawequal", "select", "tonumber",
  "tostring", "type",
}) do
  globals[name] = _G[name]
end

-- The hook's period follows the memory. The collector runs whole cycles, and each cycle finalizes one sentinel.

collectgarbage("setstepmul", 0)
local is_running = false
local newproxy, prototype = newproxy, newproxy(true)
getmetatable(prototype).__gc = function()
  newproxy(prototype)
  if is_running then request_check() end
end
newproxy(prototype)

-- Each coroutine has its own period, and the memory may have grown while another coroutine ran.
local function switched(...)
  request_check()
  return ...
end

-- Read-only tables

local behind = {}

local function refuse()
  error(READ_ONLY, 2)
end

local function read_only(content, shown_metatable)
  local proxy = setmetatable({}, { __index = content, __newindex = refuse, __metatable = shown_metatable })
  behind[proxy] = content
  return proxy
end

local sealed = read_only({}, false)

function globals.rawget(t, key)
  return rawget(behind[t] or t, key)
end

function globals.rawset(t, key, value)
  if behind[t] then refuse() end
  return rawset(t, key, value)
end

function globals.setmetatable(t, ...)
  if behind[t] then refuse() end
  return setmetatable(t, ...)
end

-- Catching errors. `caught` raises the error of a stopped script again.

local function checked(succeeded, ...)
  if succeeded then return true, ... end
  return false, caught((...))
end

local function with_message(succeeded, ...)
  if succeeded then return true, ... end
  local problem = caught((...))
  local text = type(problem) == "table" and rawget(problem, "err")
  return false, type(text) == "string" and text or problem
end

function globals.pcall(...)
  return with_message(pcall(...))
end

-- The handler runs after the stack has unwound: during an error of the hook, it would run without the hook.
local function handled(handler, succeeded, ...)
  if succeeded then return true, ... end
  local _, result = checked(pcall(handler, caught((...))))
  return false, result
end

function globals.xpcall(body, handler)
  return handled(handler, pcall(body))
end

local create, resume, yield = coroutine.create, coroutine.resume, coroutine.yield

function coroutine.create(body)
  charge(COROUTINE_INSTRUCTIONS)
  return create(type(body) == "function" and function(...) return body(switched(...)) end or body)
end

function coroutine.yield(...)
  return switched(yield(...))
end

function coroutine.resume(...)
  return checked(switched(resume(...)))
end

local function raised(succeeded, ...)
  if succeeded then return ... end
  error(caught((...)), 0)
end

function coroutine.wrap(body)
  local thread = coroutine.create(body)
  return function(...) return raised(switched(resume(thread, ...))) end
end

-- Tables

local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort

local function is_far(position)
  position = tonumber(position)
  return position and not (position >= -POSITION_MAX and position <= POSITION_MAX)
end

function globals.unpack(t, first, last)
  if first == nil and last == nil then return unpack(t) end
  if is_far(first) or is_far(last or type(t) == "table" and #t) then error("too many results to unpack") end
  return unpack(t, first, last)
end

local function charge_shifts(t, position)
  if type(t) ~= "table" or not tonumber(position) then return end
  if is_far(position) then error("position out of bounds") end
  if #t - position > FREE_ITEMS then charge(#t - position) end
end

function table.insert(t, ...)
  if behind[t] then refuse() end
  if select("#", ...) > 1 then charge_shifts(t, (...)) end
  insert(t, ...)
end

function table.remove(t, position)
  if position then charge_shifts(t, position) end
  return remove(t, position)
end

local function ascending(a, b)
  return a < b
end

-- Each comparison is a Lua function, in which the hook runs.
function table.sort(t, precedes)
  if precedes == nil then return sort(t, ascending) end
  sort(t, type(precedes) == "function" and function(a, b) return precedes(a, b) end or precedes)
end

local foreach, foreachi = table.foreach, table.foreachi

function table.foreach(t, visit)
  return foreach(t, function(key, value) return visit(key, value) end)
end

function table.foreachi(t, visit)
  return foreachi(t, function(index, value) return visit(index, value) end)
end

function table.maxn(t)
  local highest = 0
  for key in next, t do
    if type(key) == "number" and key > highest then highest = key end
  end
  return highest
end

-- Strings

local char, max, min = string.char, math.max, math.min
local format, lower, reverse, upper = string.format, string.lower, string.reverse, string.upper

local function charged(text)
  if #text > FREE_BYTES then charge_bytes(#text) end
  return text
end

-- Returns the arguments of a function that may read each of them as a number.
local function parsed(...)
  if select("#", ...) > FREE_ARGUMENTS then
    for _, value in next, { ... } do
      if type(value) == "string" and #value > FREE_BYTES then charge(#value) end
    end
  end
  return ...
end

function table.concat(t, separator, first, last)
  if is_far(first) or is_far(last) then error("position out of bounds") end
  local count = type(t) == "table" and (tonumber(last) or #t) - (tonumber(first) or 1) or 0
  if count > FREE_ITEMS then charge(count * JOINED_ITEM_INSTRUCTIONS) end
  return charged(concat(t, separator, first, last))
end

function math.max(...) return max(parsed(...)) end
function math.min(...) return min(parsed(...)) end
function string.char(...) return char(parsed(...)) end
function string.format(...) return charged(format(parsed(...))) end
function string.lower(...) return charged(lower(...)) end
function string.reverse(...) return charged(reverse(...)) end
function string.upper(...) return charged(upper(...)) end

local match_from, substitute = host.gmatch, host.gsub

function string.gmatch(text, pattern)
  local offset = 0
  local function advance(following, ...)
    offset = following
    return ...
  end
  return function() return advance(match_from(text, pattern, offset)) end
end

-- An error of the replacement passes through Rust as a value, so that a table stays a table.
function string.gsub(text, pattern, replacement, count)
  local lookup = replacement
  if type(replacement) == "table" then lookup = function(key) return replacement[key] end end
  if type(lookup) ~= "function" then return raised(substitute(text, pattern, replacement, count)) end
  return raised(substitute(text, pattern, function(...) return pcall(lookup, ...) end, count))
end

string.gfind, string.dump = string.gmatch, nil

-- The environment

for _, name in ipairs({ "bit", "cjson", "cmsgpack", "coroutine", "math", "redis", "string", "struct", "table" }) do
  globals[name] = read_only(_G[name], sealed)
end
getmetatable("").__metatable = read_only({ __index = globals.string }, sealed)
globals._G = read_only(globals, sealed)
setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

local failed_line

local function located(problem)
  failed_line = line()
  return type(problem) == "string" and caught(problem) or problem
end

-- Lua would call the handler again for the handler's own error.
local function locate(problem)
  return (select(2, pcall(located, problem)))
end

local function run(script)
  is_running, failed_line = true, nil
  local succeeded, result = xpcall(script, locate)
  is_running = false
  globals.KEYS, globals.ARGV, redis.call, redis.pcall, redis.register_function = nil
  return succeeded, result, failed_line
end

local function enter(script, keys, arguments, call, protected_call, is_function)
  redis.call, redis.pcall = call, protected_call
  if is_function then return run(function() return (script(keys, arguments)) end) end
  globals.KEYS, globals.ARGV = keys, arguments
  return run(script)
end

-- Libraries of functions

local FIELD_TYPES = { function_name = "string", description = "string", callback = "function", flags = "table" }
local FLAGS = {
  ["no-writes"] = true, ["allow-oom"] = true, ["allow-stale"] = true, ["no-cluster"] = true,
  ["allow-cross-slot-keys"] = true,
}

local function demand(holds, text)
  if not holds then error(text, 0) end
end

-- Returns the fields of a function, and each of its flags as a further field.
local function registration(...)
  local count, given, callback = select("#", ...), ...
  if count == 2 then
    demand(type(given) == "string", "first argument to redis.register_function must be a string")
    demand(type(callback) == "function", "second argument to redis.register_function must be a function")
    return { function_name = given, callback = callback }
  end
  demand(count == 1 and type(given) == "table", "wrong number of arguments to redis.register_function")
  local fields = {}
  for name, value in next, given do
    name = type(name) == "string" and lower(name)
    demand(FIELD_TYPES[name], "unknown argument given to redis.register_function")
    if type(value) ~= FIELD_TYPES[name] then
      error(name .. " argument given to redis.register_function must be a " .. FIELD_TYPES[name], 0)
    end
    fields[name] = value
  end
  for _, flag in globals.ipairs(fields.flags or {}) do
    demand(type(flag) == "string" and FLAGS[lower(flag)], "unknown flag given")
    fields[lower(flag)] = true
  end
  demand(fields.function_name, "redis.register_function must get a function name argument")
  demand(fields.callback, "redis.register_function must get a callback argument")
  return fields
end

local function register(library)
  local functions = {}
  function redis.register_function(...)
    local fields = registration(...)
    demand(not functions[fields.function_name], "Function already exists in the library")
    functions[fields.function_name] = fields
  end
  local succeeded, problem = run(library)
  return succeeded, succeeded and functions or problem
end

-- mlua searches the state's own globals for the names in the traceback of each error, which would take long.
local own = _G
for name in next, own do own[name] = nil end

return globals._G, enter, register
