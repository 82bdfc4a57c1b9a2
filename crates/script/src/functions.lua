-- What a library of functions sees of Lua, beside what `sandbox.lua` gives to scripts. The result
-- is a function that runs its top level, and returns a list: its callbacks, and their details.
local sandbox, flag_bits, barrier = ...
local native, globals, fail = sandbox.native, sandbox.globals, sandbox.fail
local error, next, select, setfenv, setmetatable, tostring, type =
  error, next, select, setfenv, setmetatable, tostring, type

-- The result of the top level that is running, and the names that it has registered.
local loaded, is_taken

local function text(value)
  if type(value) == 'string' or type(value) == 'number' then return tostring(value) end
end

local function expect(value, what, must)
  return value or fail(what .. ' redis.register_function ' .. must)
end

local function read_flags(list)
  expect(type(list) == 'table', 'flags argument to', 'must be a table representing function flags')
  local bits, at = 0, 1
  while list[at] ~= nil do
    local bit = flag_bits[(text(list[at]) or ''):lower()] or fail('unknown flag given')
    bits, at = native.bit.bor(bits, bit), at + 1
  end
  return bits
end

local function read_named(fields)
  expect(type(fields) == 'table', 'calling',
    'with a single argument is only applicable to Lua table (representing named arguments).')
  local name, callback, description, flags
  for key, value in next, fields do
    key = expect(text(key), 'named argument key given to', 'is not a string'):lower()
    if key == 'function_name' then
      name = expect(text(value), 'function_name argument given to', 'must be a string')
    elseif key == 'description' then
      description = expect(text(value), 'description argument given to', 'must be a string')
    elseif key == 'callback' then
      expect(type(value) == 'function', 'callback argument given to', 'must be a function')
      callback = value
    elseif key == 'flags' then
      flags = read_flags(value)
    else
      fail('unknown argument given to redis.register_function')
    end
  end
  if not name then fail('redis.register_function must get a function name argument') end
  if not callback then fail('redis.register_function must get a callback argument') end
  return name, callback, description, flags
end

local function register(...)
  if not loaded then fail('redis.register_function can only be called on FUNCTION LOAD command') end
  local name, callback = ...
  local description, flags
  if select('#', ...) == 1 then
    name, callback, description, flags = read_named(...)
  elseif select('#', ...) == 2 then
    name = expect(text(name), 'first argument to', 'must be a string')
    expect(type(callback) == 'function', 'second argument to', 'must be a function')
  else
    fail('wrong number of arguments to redis.register_function')
  end
  if not name:find('^[A-Za-z0-9_]+$') then
    fail('Library names can only contain letters, numbers, or underscores(_) and must be at ' ..
      'least one character long')
  end
  -- Calls ignore the case of a name.
  if is_taken[name:lower()] then fail('Function already exists in the library') end
  is_taken[name:lower()] = true
  local callbacks, details = loaded[1], loaded[2]
  callbacks[#callbacks + 1] = callback
  details[#details + 1] = { name, flags or 0, description }
end

local closed = {
  __index = function(_, name)
    if not text(name) then
      error('Second argument to luaProtectedTableError must be a string or number', 2)
    end
    error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
  end,
}

-- `redis` for the top level, and for the functions.
local top_redis, redis = setmetatable({ register_function = register }, closed), sandbox.redis
for name, value in next, redis do
  if name == 'log' or name:sub(1, 4) == 'LOG_' or name:sub(1, 6) == 'REDIS_' then
    top_redis[name] = value
  end
end
redis.replicate_commands, redis.breakpoint, redis.debug = nil, nil, nil
globals.KEYS, globals.ARGV = nil, nil

-- The top level gets nothing that makes a metatable or a coroutine, so all that it can keep is
-- found through entries and upvalues. No code can reach its table of globals, but only what is
-- behind it.
return function(chunk)
  local result, view = { {}, {} }, setmetatable({}, sandbox.view_of(top_redis))
  local behind = {
    __index = setmetatable({ redis = view, server = view }, closed), __newindex = barrier,
  }
  loaded, is_taken = result, {}
  setfenv(chunk, setmetatable({}, behind))()
  loaded, is_taken, behind.__index = nil, nil, globals
  return result
end
