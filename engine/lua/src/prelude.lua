-- The global environment of scripts, and the loop that runs them. This file runs once, when the VM is
-- created.
--
-- Lua 5.1 has no read-only tables. So the tables that all scripts share are hidden, and a script gets a proxy for each:
-- an empty table whose metatable reads the hidden one and refuses writes.
-- Invariant: no function returns a hidden table, or the metatable of a proxy, to a script. A script could change them,
-- and so decide what the scripts of other users do.
--
-- Errors from Rust are userdata; `to_lua_error` converts them to the errors that Redis would raise.
--
-- `redis_while_loading` is there in the VM of functions. It is the only global variable that a library sees while it
-- is loaded.
local native, globals, redis_while_loading = ...

local error, type, next, select, tostring = error, type, next, select, tostring
local tonumber = tonumber
local xpcall, setmetatable, rawget, rawset, unpack = xpcall, setmetatable, rawget, rawset, unpack
local load, loadstring, byte = load, loadstring, string.byte
local getmetatable, collectgarbage = getmetatable, collectgarbage
local resume, wrap, create = coroutine.resume, coroutine.wrap, coroutine.create
local to_lua_error, next_script, note_failure = native.to_lua_error, native.next_script, native.note_failure
local note_hidden_calls = native.note_hidden_calls

local READONLY = 'Attempt to modify a readonly table'
-- The hidden table of each proxy.
local hidden = {}

local function refuse()
  error(READONLY, 2)
end

local empty_proxy = setmetatable({}, { __newindex = refuse, __metatable = false })
hidden[empty_proxy] = {}

local function readonly_proxy(table)
  local metatable = { __index = table, __newindex = refuse, __metatable = empty_proxy }
  local proxy = setmetatable({}, metatable)
  hidden[proxy] = table
  return proxy, metatable
end

-- The tables KEYS and ARGV are used again for the next script, unless this one has added a field or set
-- a metatable.
local keys, args
local are_modified = true
local change_watch = {}

local function note_modified(table)
  are_modified = are_modified or table == keys or table == args
end

function change_watch.__newindex(table, key, value)
  are_modified = true
  setmetatable(table, nil)
  table[key] = value
end

local function expect_table(value, position, name, count)
  if type(value) ~= 'table' then
    local given = count == 0 and 'no value' or type(value)
    local text = "bad argument #%d to '%s' (table expected, got %s)"
    error(text:format(position, name, given), 3)
  end
end

-- Errors that scripts catch. `to_lua_error` must be the error handler, because the position in the
-- script is only known while the handler runs.

local function caught(ok, value, ...)
  if not ok and type(value) == 'table' then
    local text = rawget(value, 'err')
    if text ~= nil then
      return false, text
    end
  end
  return ok, value, ...
end

local function resumed(ok, value, ...)
  if not ok then
    return ok, (to_lua_error(value))
  end
  return ok, value, ...
end

-- Calls `args[1]` with the other arguments. Errors of a C function that is called like this have no position
-- and no name, as if no Lua function had called it: the name of the chunk marks the position, and what a function
-- returns has no name. `select` keeps the call from being a tail call, which would hide this function.
local with_arguments = loadstring([[
  local unpack, select, first = ...
  return function(args, count)
    return function()
      return select(1, first(args)(unpack(args, 2, count)))
    end
  end
]], '=(pcall)')(unpack, select, function(args)
  return args[1]
end)

function globals.pcall(...)
  local count, body = select('#', ...), ...
  if count == 0 then
    error("bad argument #1 to 'pcall' (value expected)", 2)
  end
  if count == 1 then
    return caught(xpcall(body, to_lua_error))
  end
  return caught(xpcall(with_arguments({ ... }, count), to_lua_error))
end

function globals.xpcall(body, handler)
  return xpcall(body, function(value)
    local shown, is_killed = to_lua_error(value)
    if is_killed then
      -- Lua calls no hook inside an error handler, so a handler with an endless loop could not be
      -- killed: do not call it.
      return shown
    end
    return handler(shown)
  end)
end

-- The functions of the base library, changed to support proxies and to refuse byte code.

function globals.pairs(...)
  local table = ...
  expect_table(table, 1, 'pairs', select('#', ...))
  return hidden[table] and globals.next or next, table, nil
end

function globals.next(...)
  local table, key = ...
  expect_table(table, 1, 'next', select('#', ...))
  return next(hidden[table] or table, key)
end

function globals.rawget(...)
  local table, key = ...
  expect_table(table, 1, 'rawget', select('#', ...))
  return rawget(hidden[table] or table, key)
end

function globals.rawset(...)
  local table, key, value = ...
  expect_table(table, 1, 'rawset', select('#', ...))
  if hidden[table] then
    error(READONLY, 0)
  end
  note_modified(table)
  return rawset(table, key, value)
end

function globals.getmetatable(...)
  local value = ...
  if value ~= nil and hidden[value] then
    return value == globals._G and empty_proxy or nil
  end
  local metatable = getmetatable(...)
  if metatable == change_watch then
    return nil
  end
  return metatable
end

function globals.setmetatable(...)
  local value = ...
  if value ~= nil and hidden[value] then
    error(READONLY, 0)
  end
  note_modified(value)
  return setmetatable(...)
end

-- Patterns. Lua's own functions cannot be interrupted, so they get only texts with which they are quick. The functions
-- for long texts count their steps.

local long_texts, next_match = native.long_texts, native.long_texts.next_match
local sub, concat = string.sub, table.concat

-- How long a text may be for Lua's own functions, for the patterns that were used last.
local PATTERNS_MAX, PATTERN_BYTES_MAX = 256, 256
local quick_lens, patterns = {}, 0

local function is_long(text, pattern)
  local most = quick_lens[pattern]
  if not most then
    if type(pattern) ~= 'string' then
      return false
    end
    if patterns == PATTERNS_MAX then
      quick_lens, patterns = {}, 0
    end
    most = long_texts.quick_len(pattern)
    if #pattern <= PATTERN_BYTES_MAX then
      quick_lens[pattern], patterns = most, patterns + 1
    end
  end
  local kind = type(text)
  return kind == 'string' and #text > most or kind == 'number' and #tostring(text) > most
end

local function long_gmatch(text, pattern)
  local from = 0
  local function captures(before, last, ...)
    if before then
      from = last == before and last + 1 or last
    end
    return ...
  end
  return function()
    return captures(next_match(text, pattern, from, false))
  end
end

-- `gsub` with a function or a table. Rust does not call them, because their errors can be any values.
local function replace_each(text, pattern, replacement, limit)
  local pieces, copied, from, count = {}, 0, 0, 0
  local is_table = type(replacement) == 'table'
  local function replace(before, last, ...)
    if not before then
      return false
    end
    local value
    if is_table then
      value = replacement[...]
    else
      value = replacement(...)
    end
    if value then
      local kind = type(value)
      if kind ~= 'string' and kind ~= 'number' then
        long_texts.refuse('invalid replacement value (a ' .. kind .. ')')
      end
      local len = #pieces
      pieces[len + 1], pieces[len + 2], copied = sub(text, copied + 1, before), value, last
    end
    from, count = last == before and last + 1 or last, count + 1
    return true
  end
  while count < limit and replace(next_match(text, pattern, from, true)) do
  end
  pieces[#pieces + 1] = sub(text, copied + 1)
  return concat(pieces), count
end

-- Error messages contain the names of these locals: do not rename them.
local find, gmatch, gsub, match = string.find, string.gmatch, string.gsub, string.match

function string.find(...)
  if is_long(...) then
    return long_texts.find(...)
  end
  return find(...)
end

function string.gmatch(...)
  if is_long(...) then
    return long_gmatch(...)
  end
  return gmatch(...)
end

function string.gsub(...)
  local text, pattern, replacement = ...
  local kind = type(replacement)
  if kind == 'function' or kind == 'table' then
    if is_long(text, pattern) then
      local new, count = replace_each(text, pattern, replacement, long_texts.gsub_limit(...))
      return new, count
    end
  elseif is_long(text, pattern) or kind == 'string' and #replacement > PATTERN_BYTES_MAX then
    return long_texts.gsub(...)
  end
  return gsub(...)
end

function string.match(...)
  if is_long(...) then
    return long_texts.match(...)
  end
  return match(...)
end

string.gfind = string.gmatch

-- `table.insert` ignores metatables, so the proxy alone would not prevent the write.
local insert = table.insert

function table.insert(...)
  local list, position = ...
  if list ~= nil and hidden[list] then
    error(READONLY, 0)
  end
  -- Lua moves all that stands behind the position, even if that is nothing, and keeps 32 bits of the position.
  if select('#', ...) > 2 then
    position = tonumber(position) or 0
    if position < -1e5 or position >= 2 ^ 31 then
      error("bad argument #2 to 'insert' (position out of bounds)", 2)
    end
  end
  note_modified(list)
  return insert(...)
end

-- The library counts the results in 32 bits, which overflow for a very large range.
local RESULTS_MAX = 8000

function globals.unpack(...)
  local list, first, last = ...
  expect_table(list, 1, 'unpack', select('#', ...))
  local from, to = tonumber(first) or 1, tonumber(last) or #list
  if not (to - from < RESULTS_MAX) then
    error('too many results to unpack', 2)
  end
  return unpack(...)
end

function globals.loadstring(...)
  local text, name = ...
  if type(text) == 'number' then
    text = tostring(text)
  end
  if type(text) ~= 'string' then
    local given = select('#', ...) == 0 and 'no value' or type(text)
    error("bad argument #1 to 'loadstring' (string expected, got " .. given .. ')', 2)
  end
  if byte(text) == 27 then
    -- A space in front makes Lua parse byte code as text, and so refuse it.
    return loadstring(' ' .. text, name or text)
  end
  return loadstring(text, name)
end

function globals.load(...)
  local reader, name = ...
  if type(reader) ~= 'function' then
    local given = select('#', ...) == 0 and 'no value' or type(reader)
    error("bad argument #1 to 'load' (function expected, got " .. given .. ')', 2)
  end
  local begun = false
  local function piece()
    local piece = reader()
    if not begun and type(piece) == 'string' and piece ~= '' then
      begun = true
      if byte(piece) == 27 then
        return ' ' .. piece
      end
    end
    return piece
  end
  note_hidden_calls()
  -- Errors of the reader are a result of `load`, so they need the error handler here.
  local _, loaded, why = xpcall(function() return load(piece, name) end, to_lua_error)
  if loaded then
    return loaded
  end
  return nil, why
end

-- The collector works for all scripts, so one of them cannot change how. The values are the defaults of Lua.
local collector = { stop = 0, restart = 0, setpause = 200, setstepmul = 200 }

function globals.collectgarbage(...)
  local option = ...
  return option and collector[option] or collectgarbage(...)
end

globals.coroutine = {
  create = function(...)
    note_hidden_calls()
    return create(...)
  end,
  resume = function(...)
    return resumed(resume(...))
  end,
  running = coroutine.running,
  status = coroutine.status,
  wrap = function(...)
    note_hidden_calls()
    return wrap(...)
  end,
  yield = coroutine.yield,
}

-- Replace the library tables by proxies.

for _, name in ipairs({
  'bit', 'cjson', 'cmsgpack', 'coroutine', 'math', 'os', 'redis', 'string', 'struct', 'table',
}) do
  globals[name] = readonly_proxy(globals[name])
end
globals.server = globals.redis
getmetatable('').__metatable = readonly_proxy({ __index = globals.string })

local function refuse_unknown(_, name)
  error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end

setmetatable(globals, { __index = refuse_unknown })
local proxy, visible = readonly_proxy(globals)
globals._G = proxy
native.install(proxy)

-- The loop. `next_script` reports the result of the last script and waits for the next one. It returns
-- new tables for the keys and arguments, or none if it has filled the old ones again. The old ones are safe to
-- use: a script cannot keep a reference to them after its end.

if not redis_while_loading then
  return function()
    local ok, value = true, nil
    while true do
      local body, new_keys, new_args = next_script(ok, value, not are_modified)
      if not body then
        return
      end
      if new_keys then
        keys, args = setmetatable(new_keys, change_watch), setmetatable(new_args, change_watch)
        globals.KEYS, globals.ARGV = keys, args
        are_modified = false
      end
      ok, value = xpcall(body, note_failure)
    end
  end
end

-- The same for functions, which are called with their tables, and for the libraries that register them.

local redis = readonly_proxy(setmetatable(redis_while_loading, { __index = refuse_unknown }))
local visible_while_loading = setmetatable({ redis = redis, server = redis }, { __index = refuse_unknown })
local body

local function call()
  return body(keys, args)
end

return function()
  local ok, value = true, nil
  while true do
    local new_keys, new_args, is_library
    body, new_keys, new_args, is_library = next_script(ok, value, not are_modified)
    if not body then
      return
    end
    if new_keys then
      keys, args = setmetatable(new_keys, change_watch), setmetatable(new_args, change_watch)
      are_modified = false
    end
    if is_library then
      visible.__index = visible_while_loading
      ok, value = xpcall(body, note_failure)
      visible.__index = globals
    else
      ok, value = xpcall(call, note_failure)
    end
  end
end
