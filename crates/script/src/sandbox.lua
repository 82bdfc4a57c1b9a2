-- What scripts see of Lua. `native` has the functions that are written in Rust, and `bounds.rs` has
-- put checks before some of Lua's own. The result is a list: the globals, their view, all views,
-- and what `functions.lua` builds on.
local native = ...

local error, pcall, rawget, select, setmetatable, tonumber, tostring, type =
  error, pcall, rawget, select, setmetatable, tonumber, tostring, type
local caught = native.caught

-- Every way to catch an error leads through here: `caught` raises it again if the run was stopped.
local function guard(ok, ...)
  if ok then return ok, ... end
  return false, caught((...))
end

-- As in Redis, `pcall(redis.call, ...)` yields the text of an error instead of its table.
local function with_error_text(ok, ...)
  if not ok and type((...)) == 'table' and type(rawget((...), 'err')) == 'string' then
    return false, rawget((...), 'err')
  end
  return ok, ...
end

local function handle(handler, ok, ...)
  if ok then return ok, ... end
  return false, (select(2, guard(pcall(handler, (...)))))
end

local function raise(ok, ...)
  if ok then return ... end
  error((...), 0)
end

-- A new coroutine counts its instructions from zero, so many short ones would never be checked.
local create, resume = coroutine.create, coroutine.resume
function coroutine.resume(...)
  native.check_resume((...))
  return guard(resume(...))
end
function coroutine.wrap(body)
  local thread = create(body)
  return function(...) return raise(coroutine.resume(thread, ...)) end
end

-- The limits are checked only as Lua instructions run. These loops may be as long as a sparse table
-- says, or take quadratic time, so each of their steps must run one.
local function counted(callback)
  if not native.is_native(callback) then return callback end
  return function(first, second) return callback(first, second) end
end

local function is_less(first, second) return first < second end

local foreach, foreachi, sort = table.foreach, table.foreachi, table.sort
function table.foreach(list, callback) return foreach(list, counted(callback)) end
function table.foreachi(list, callback) return foreachi(list, counted(callback)) end
function table.sort(list, less)
  if less ~= nil then return sort(list, counted(less)) end
  if not native.sort_plain(list) then return sort(list, is_less) end
end

-- Redis has it, so the script must not keep what it has written so far.
function string.dump() native.refuse("'string.dump' is not supported by Coracle") end

string.find, string.match, string.gsub, string.rep =
  native.find, native.match, native.gsub, native.rep
local match_next = native.match_next
function string.gmatch(text, pattern)
  local progress = { 0 }
  return function() return match_next(text, pattern, progress) end
end
string.gfind = string.gmatch
getmetatable('').__metatable = false

math.random, math.randomseed = native.random, native.randomseed

local function nothing() end

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = '7.4.0', REDIS_VERSION_NUM = 0x070400,
  call = native.call, pcall = native.pcall, debug = nothing,
}

local function fail(text) error({ err = 'ERR ' .. text }) end

function redis.log(level, ...)
  if select('#', ...) == 0 then fail('redis.log() requires two arguments or more.') end
  level = tonumber(level) or fail('First argument must be a number (log level).')
  if not (level >= 0 and level < 4) then fail('Invalid debug level.') end
  native.log(level, ...)
end

function redis.error_reply(...)
  local text = ...
  if select('#', ...) ~= 1 or type(text) ~= 'string' then
    return { err = 'ERR wrong number or type of arguments' }
  end
  if text:sub(1, 1) == '-' then text = text:sub(2) end
  return { err = text:find(' ', 1, true) and text or 'ERR ' .. text }
end

function redis.status_reply(...)
  if select('#', ...) ~= 1 or type((...)) ~= 'string' then
    return { err = 'ERR wrong number or type of arguments' }
  end
  return { ok = (...) }
end

function redis.sha1hex(...)
  if select('#', ...) ~= 1 then fail('wrong number of arguments') end
  local kind = type((...))
  return native.sha1hex((kind == 'string' or kind == 'number') and (...) or '')
end

function redis.setresp(...)
  if select('#', ...) ~= 1 then fail('redis.setresp() requires one argument.') end
  local version = tonumber((...))
  if version ~= 2 and version ~= 3 then fail('RESP version must be 2 or 3.') end
  native.set_resp3(version == 3)
end

-- Every write is replicated, whatever the script asks for.
function redis.set_repl(...)
  if select('#', ...) ~= 1 then fail('redis.set_repl() requires one argument.') end
  local mode = tonumber((...)) or 0
  if not (mode >= 0 and mode <= redis.REPL_ALL) then
    fail('Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.')
  end
end

function redis.replicate_commands() return true end
function redis.breakpoint() return false end

function redis.acl_check_cmd(...)
  local name = ...
  if name == nil then fail('Please specify at least one argument for this redis lib call') end
  if not native.is_command(name) then fail('Invalid command passed to redis.acl_check_cmd()') end
  return native.allows(...) == 1
end

local globals = {
  KEYS = false, ARGV = false,
  _VERSION = _VERSION, assert = assert, error = error, gcinfo = gcinfo,
  ipairs = ipairs, next = next, pairs = pairs, rawequal = rawequal, rawget = rawget,
  rawset = rawset, select = select, tonumber = tonumber, tostring = tostring, type = type,
  unpack = unpack,
}

function globals.pcall(...)
  if ... == nil and select('#', ...) == 0 then error('not enough arguments to pcall', 0) end
  return with_error_text(guard(pcall(...)))
end

-- Lua's own would call the handler inside the hook that stops a script, where no hook runs.
function globals.xpcall(body, handler) return handle(handler, guard(pcall(body))) end

-- The settings of the collector would outlive the run.
local is_setting = { stop = true, restart = true, setpause = true, setstepmul = true }
function globals.collectgarbage(option, ...)
  -- Lua reads the option only up to its first zero.
  if type(option) == 'string' and is_setting[option:match('^%Z*')] then return 0 end
  if option ~= 'count' then native.check_collect() end
  return collectgarbage(option, ...)
end

local function refuse_write() error('Attempt to modify a readonly table', 2) end

-- What Lua's own `getmetatable` returns for a view. No script gets hold of it.
local hidden = {}

local function view_of(contents)
  return { __index = contents, __newindex = refuse_write, __metatable = hidden }
end

local getmetatable = getmetatable
function globals.getmetatable(value)
  local metatable = getmetatable(value)
  if metatable == hidden then return setmetatable({}, view_of(nil)) end
  return metatable
end

function globals.setmetatable(value, ...)
  if getmetatable(value) == hidden then error('Attempt to modify a readonly table', 2) end
  native.will_write(value)
  return setmetatable(value, ...)
end

-- Scripts get empty tables in front of the libraries. `rawset` and `table.insert` can write to
-- those past their metatables, which the journal undoes after the run.
local views = {}
local function new_view(contents)
  views[#views + 1] = setmetatable({}, view_of(contents))
  return views[#views]
end

for name, library in next, {
  _G = globals, bit = native.bit, cjson = native.cjson, cmsgpack = native.cmsgpack,
  coroutine = coroutine, math = math, redis = redis, string = string, struct = native.struct,
  table = table,
} do
  globals[name] = new_view(library)
end
-- Valkey's name for it.
globals.server = globals.redis

setmetatable(globals, {
  __index = function(_, name)
    local why = "Script attempted to access nonexistent global variable '" .. tostring(name)
    -- Redis has these two, so the script must not keep what it has written so far.
    if name == 'load' or name == 'loadstring' then native.refuse(why .. "'") end
    -- Newer servers have this. The engine knows this note, as that of a newer command.
    if name == 'os' then error(why .. "' (it is not supported by Coracle)", 2) end
    error(why .. "'", 2)
  end,
})

return {
  globals, globals._G, views,
  { native = native, globals = globals, redis = redis, fail = fail, view_of = view_of },
}
