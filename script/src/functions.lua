-- What libraries of functions see of Lua, beside what `sandbox.lua` gives to scripts. The result is
-- a function that runs the top level of a library, and one that makes the globals of functions.
local sandbox, flag_bits = ...
local native, fail = sandbox.native, sandbox.fail
local new_view, view_of = sandbox.new_view, sandbox.view_of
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

-- `redis` for a top level, and for a function.
local top_redis, function_redis = setmetatable({ register_function = register }, closed), {}
for name, value in next, sandbox.redis do
  if name == 'log' or name:find('^LOG_') then top_redis[name] = value end
  function_redis[name] = value
end
for name, value in next, sandbox.version do top_redis[name], function_redis[name] = value, value end
function_redis.replicate_commands, function_redis.breakpoint, function_redis.debug = nil, nil, nil

-- All that the callbacks can reach: its tables and functions, and the set of its values, which
-- keeps their addresses from being used again.
local function find_state(callbacks)
  local objects, is_seen = {}, { [native] = true, [register] = true }
  local function add(value)
    local kind = type(value)
    if (kind == 'table' or kind == 'function' or kind == 'string') and not is_seen[value] then
      is_seen[value] = true
      if kind ~= 'string' then objects[#objects + 1] = value end
    end
  end
  for at = 1, #callbacks do add(callbacks[at]) end
  local at = 1
  while objects[at] do
    local object = objects[at]
    if type(object) == 'function' then object = { native.upvalues(object) } end
    for key, value in next, object do
      add(key)
      add(value)
    end
    at = at + 1
  end
  return objects, is_seen
end

-- The globals of all libraries. No code can reach this table, but only what is behind it.
local behind = view_of(nil)
local environment = setmetatable({}, behind)

local function renew_globals()
  local globals = setmetatable({ redis = new_view(view_of(function_redis)) }, sandbox.on_first_use)
  globals._G = new_view(view_of(globals))
  behind.__index = globals
end

local function run_top_level(chunk)
  local result = { {}, {} }
  loaded, is_taken = result, {}
  local redis = new_view(view_of(top_redis))
  behind.__index = setmetatable({ redis = redis, server = redis }, closed)
  setfenv(chunk, environment)()
  loaded, is_taken = nil, nil
  renew_globals()
  result[3], result[4] = find_state(result[1])
  return result
end

return { run_top_level, renew_globals }
