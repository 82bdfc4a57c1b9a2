//! The pieces of Lua that scripts are made of. `load.rs` describes their keys.
//!
//! A piece begins at the id `at`, and leaves there one that it has read, so the keys of the next
//! piece depend on it. With the real data each one ends, and only a hidden key makes it fail. If a
//! server takes an existing key for missing, most fail or never end.

/// Ids are below `count`. A loop takes `steps` elements, or goes on until it meets the id `goal`.
pub(super) const HEAD: &str = "
    local r, out = redis.call, {}
    local at, goal, steps, count = ARGV[1], ARGV[2], tonumber(ARGV[3]), tonumber(ARGV[4])
    local function id(element) return element:match('%d+$') end
    local function note(n) out[#out + 1] = n at = tostring((at + n) % count) end";

/// A core declines this command, so the script runs on a thread.
pub(super) const ONTO_THREAD: &str = "note(#r('SINTER', '@members', '@few'))";

pub(super) const PIECES: &[&str] = &[
    // Listed keys.
    "local sum = 0
     for _, it in ipairs(r('LRANGE', '@ids', 0, -1)) do
       sum = sum + r('HGET', '@item:' .. it, 'price')
     end note(sum)",
    "local keys, sum = r('SMEMBERS', '@members'), 0
     for i, it in ipairs(keys) do keys[i] = '@link:' .. it end
     for _, it in ipairs(r('MGET', unpack(keys))) do
       sum = sum + r('HGET', '@item:' .. it, 'price')
     end note(sum)",
    "local found = r('SORT', '@ids', 'BY', '@item:*->price', 'LIMIT', at, steps, 'GET', '@link:*')
     note(#found) note(r('HGET', '@item:' .. found[#found], 'price'))",
    "r('SORT', '@members', 'BY', '@link:*', 'DESC', 'GET', '@item:*->price',
       'STORE', '@sorted:' .. at)
     note(r('LINDEX', '@sorted:' .. at, -1))",
    // Chains and trees.
    "local n = 0 repeat at, n = r('GET', '@link:' .. at), n + 1 until at == goal note(n)",
    "local function total(it)
       local item = r('HMGET', '@item:' .. it, 'price', 'children')
       local sum = item[1] + 0
       for _, child in ipairs(cjson.decode(item[2])) do sum = sum + total(child) end
       return sum
     end note(total(0))",
    "local read = {
       string = function(key) return r('GETRANGE', key, 0, -1) end,
       hash = function(key) return r('HVALS', key)[1] end,
       list = function(key) return r('LINDEX', key, 0) end,
       set = function(key) return r('SRANDMEMBER', key) end,
       zset = function(key) return r('ZRANGE', key, 0, 0)[1] end,
       stream = function(key) return r('XRANGE', key, '-', '+')[1][2][2] end}
     for _ = 1, steps do at = read[r('TYPE', '@any:' .. at).ok]('@any:' .. at) end",
    // Errors that the script catches.
    "local errors = 0
     for _ = 1, steps do
       if type(redis.pcall('LLEN', '@any:' .. at)) == 'table' then errors = errors + 1 end
       local ok, to = pcall(function() return r('GET', '@any:' .. at) .. '' end)
       at = ok and to or r('GET', '@link:' .. at)
     end note(errors)",
    // Writes between dependent reads.
    "for _ = 1, steps do
       local key = '@item:' .. at
       if r('HGET', key, 'price') % 2 == 0 then r('HINCRBY', key, 'price', 3)
       else r('APPEND', '@trail', at) end
       at = r('GET', '@link:' .. at)
     end note(r('STRLEN', '@trail'))",
    "for _ = 1, steps, 3 do
       local b = r('GET', '@link:' .. at) local c = r('GET', '@link:' .. b)
       local d = r('GET', '@link:' .. c)
       r('MSET', '@link:' .. at, c, '@link:' .. c, b, '@link:' .. b, d)
       at = r('GET', '@link:' .. r('GET', '@link:' .. c))
     end",
    "for _ = 1, steps, 4 do
       if r('DEL', '@copy:' .. at) == 0 then r('COPY', '@any:' .. at, '@copy:' .. at)
       else note(1) end
       at = r('GET', '@link:' .. at)
     end",
    // Loops that end only on real data, or that end early without it.
    "local n = 0 repeat n = n + 1 until r('RPOPLPUSH', '@ids', '@ids') == at note(n)",
    "local n = 0 while r('EXISTS', '@item:' .. at + n) == 1 do n = n + 1 end note(n + goal)",
    "local n = count + steps while not r('HGET', '@item:' .. n, 'price') do n = n - 1 end note(n)",
    // Large collections. Each loses its elements to one piece only.
    "for _ = 1, steps do
       local job = r('LPOP', '@queue')
       if not job then break end
       note(r('HINCRBY', '@item:' .. id(job), 'jobs', 1))
     end",
    "for _ = 1, steps do
       local job = r('LMOVE', '@waiting', '@active', 'RIGHT', 'LEFT')
       if (id(job) + at) % 3 == 0 then note(r('LREM', '@active', 1, job)) end
     end note(r('LLEN', '@active'))",
    "local wanted, n = r('LINDEX', '@queue', -steps), 0
     repeat n = n + 1 until r('RPOPLPUSH', '@queue', '@queue') == wanted note(n + id(wanted))",
    "for _ = 1, steps do
       local job = r('ZPOPMIN', '@delayed')[1]
       note(r('SMOVE', '@pool', '@taken:' .. id(job) % 2, job))
     end",
    "for _ = 1, steps do
       local job = r('HGET', '@table', at)
       r('HSET', '@table', at, 'y' .. job) at = id(job)
     end",
    "local from = '-'
     for _ = 1, steps do
       local entry = r('XRANGE', '@events', from, '+', 'COUNT', 1)[1]
       if (id(entry[2][2]) + at) % 2 == 0 then note(r('XDEL', '@events', entry[1])) end
       from = '(' .. entry[1]
     end",
    "for _ = 1, steps, 8 do
       note(1 + r('SETBIT', '@bits', at * 2003, goal % 2))
       r('SETRANGE', '@bits', at * 251, r('GET', '@link:' .. at))
     end note(r('BITCOUNT', '@bits'))",
];
