-- What scripts see of Lua. `native` has the functions that are written in Rust. The result has a
-- function that makes the globals of scripts, and what `functions.lua` builds on.
local native = ...

local error, pcall, rawget, select, setmetatable, tonumber, tostring, type, unpack =
  error, pcall, rawget, select, setmetatable, tonumber, tostring, type, unpack
local check, caught = native.check, native.caught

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
  check()
  return guard(resume(...))
end
function coroutine.wrap(body)
  local thread = create(body)
  return function(...) return raise(coroutine.resume(thread, ...)) end
end

-- One call can take long, and the next check would be many calls away.
local sort = table.sort
function table.sort(...)
  native.check_sort(type((...)) == 'table' and #(...) or 0)
  return sort(...)
end

-- The C functions count in an `int`: they overflow, or loop for seconds without a check.
local function check_index(name, index)
  index = tonumber(index)
  if index and not (index > -2^24 and index < 2^24) then
    native.refuse("bad argument to '" .. name .. "' (index out of range)")
  end
end

-- The read-only views that later runs may use again. Only `rawset` and `table.insert` can write to
-- an empty table past its metatable.
local is_view = setmetatable({}, { __mode = 'k' })

local insert = table.insert
function table.insert(list, ...)
  if is_view[list] then native.spoil_views() end
  if select('#', ...) > 1 then
    check()
    check_index('insert', (...))
  end
  return insert(list, ...)
end

string.dump = nil
string.find, string.match, string.gsub, string.rep =
  native.find, native.match, native.gsub, native.rep
function string.gmatch(text, pattern)
  local position = 0
  local function advance(next_position, ...)
    position = next_position or position
    return ...
  end
  return function() return advance(native.match_from(text, pattern, position)) end
end
string.gfind = string.gmatch
getmetatable('').__metatable = false

math.random, math.randomseed = native.random, native.randomseed

local function nothing() end

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  call = native.call, pcall = native.pcall, debug = nothing,
}

-- Scripts choose their commands by these, and the state outlives an upgrade.
local version = { REDIS_VERSION = '7.4.0', REDIS_VERSION_NUM = 0x070400 }
local former_version = { REDIS_VERSION = '7.2.4', REDIS_VERSION_NUM = 0x070204 }
setmetatable(redis, {
  __index = function(_, name)
    return (native.lacks_redis_7_4() and former_version or version)[name]
  end,
})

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

local functions = {
  _VERSION = _VERSION, assert = assert, error = error, gcinfo = gcinfo,
  ipairs = ipairs, next = next, pairs = pairs, rawequal = rawequal, rawget = rawget,
  rawset = rawset, select = select, tonumber = tonumber, tostring = tostring, type = type,
}

function functions.pcall(...)
  if ... == nil and select('#', ...) == 0 then error('not enough arguments to pcall', 0) end
  return with_error_text(guard(pcall(...)))
end

-- Lua's own would call the handler inside the hook that stops a script, where no hook runs.
function functions.xpcall(body, handler) return handle(handler, guard(pcall(body))) end

function functions.unpack(list, first, last)
  -- Each argument takes one of the 8,000 places of the results.
  if not (first or last) then return unpack(list) end
  check_index('unpack', first)
  check_index('unpack', last)
  return unpack(list, first, last)
end

-- The settings of the collector would outlive the run.
function functions.collectgarbage(option, ...)
  if option == 'stop' or option == 'restart' or option == 'setpause' or option == 'setstepmul' then
    return 0
  end
  check()
  return collectgarbage(option, ...)
end

local function refuse_write() error('Attempt to modify a readonly table', 2) end

-- What Lua's own `getmetatable` returns for a view. No script gets hold of it.
local hidden = {}

local function view_of(contents)
  return { __index = contents, __newindex = refuse_write, __metatable = hidden }
end

local getmetatable = getmetatable
function functions.getmetatable(value)
  local metatable = getmetatable(value)
  if metatable == hidden then return setmetatable({}, view_of(nil)) end
  return metatable
end

function functions.setmetatable(value, ...)
  if getmetatable(value) == hidden then error('Attempt to modify a readonly table', 2) end
  return setmetatable(value, ...)
end

local libraries = {
  bit = view_of(native.bit), cjson = view_of(native.cjson), cmsgpack = view_of(native.cmsgpack),
  coroutine = view_of(coroutine), math = view_of(math), redis = view_of(redis),
  string = view_of(string), struct = view_of(native.struct), table = view_of(table),
}

local function new_view(metatable)
  local view = setmetatable({}, metatable)
  is_view[view] = true
  return view
end

-- Scripts get empty tables in front of the libraries, because they can write to any table that they
-- can reach.
local on_first_use = {
  __index = function(globals, name)
    -- Few scripts use it, and a wrapper would change its errors.
    if name == 'rawset' then native.spoil_views() end
    -- `server` is Valkey's name for `redis`.
    local value = functions[name] or libraries[name] and new_view(libraries[name])
      or name == 'server' and globals.redis
    if not value then
      local why = "Script attempted to access nonexistent global variable '" .. tostring(name)
      -- Redis has these two, so the script must not keep what it has written so far.
      if name == 'load' or name == 'loadstring' then native.refuse(why .. "'") end
      -- Newer servers have this. The engine knows this note, as that of a newer command.
      if name == 'os' then
        error(why .. "' (it is not supported by Coracle)", 2)
      end
      error(why .. "'", 2)
    end
    globals[name] = value
    return value
  end,
}

local function new_globals()
  local globals = setmetatable({ KEYS = false, ARGV = false }, on_first_use)
  globals._G = new_view(view_of(globals))
  return globals
end

return {
  new_globals = new_globals, native = native, redis = redis, version = version, fail = fail,
  view_of = view_of, new_view = new_view, on_first_use = on_first_use,
}
