-- Creates the global environment of scripts. This file runs once, when the VM is created: see sandbox.rs.
--
-- It also has the few library functions that call a function of the script. They are written in Lua so that an error
-- of that function can pass through them.
local native, globals = ...

local raw_next, create, resume = next, coroutine.create, coroutine.resume
local error, type, select, setmetatable = error, type, select, setmetatable
local sub, concat = string.sub, table.concat
local as_callback, next_match, gsub_limit, refuse = native.as_callback, native.next_match, native.gsub_limit, native.refuse

for _, name in ipairs({
  '_VERSION', 'assert', 'collectgarbage', 'coroutine', 'error', 'gcinfo', 'getmetatable', 'ipairs', 'loadstring',
  'math', 'next', 'rawequal', 'rawget', 'rawset', 'select', 'setmetatable', 'string', 'table', 'tonumber', 'tostring',
  'type', 'xpcall',
}) do
  globals[name] = _G[name]
end
native.add_guards(globals, coroutine, math, string, table)
string.gfind = string.gmatch

-- `load` reads all pieces before it compiles them, because the parser is not safe while a script runs inside it.
local loadstring, xpcall = globals.loadstring, globals.xpcall

local function read_all(reader)
  local pieces = {}
  while true do
    local piece = reader()
    if piece == nil or piece == '' then
      return concat(pieces)
    elseif type(piece) ~= 'string' and type(piece) ~= 'number' then
      refuse('reader function must return a string')
    end
    pieces[#pieces + 1] = piece
  end
end

function globals.load(...)
  local reader, name = ...
  if type(reader) ~= 'function' then
    local given = select('#', ...) == 0 and 'no value' or type(reader)
    error("bad argument #1 to 'load' (function expected, got " .. given .. ')', 2)
  elseif name ~= nil and type(name) ~= 'string' and type(name) ~= 'number' then
    error("bad argument #2 to 'load' (string expected, got " .. type(name) .. ')', 2)
  end
  local has_read, source = xpcall(function() return read_all(as_callback(reader)) end, function(why) return why end)
  if not has_read then
    return nil, source
  end
  return loadstring(source, name or '=(load)')
end

-- `string.gmatch` for a long text.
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

-- `string.gsub` for a long text, with a function or a table.
local function long_gsub(...)
  local text, pattern, replacement = ...
  local limit = gsub_limit(...)
  local pieces, copied, from, count = {}, 0, 0, 0
  local is_table = type(replacement) == 'table'
  if not is_table then
    replacement = as_callback(replacement)
  end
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
        refuse('invalid replacement value (a ' .. kind .. ')')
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

local function run_in_coroutine(body)
  return resume(create(body))
end

-- Replace the shared tables by proxies.

local hidden = {}
local empty_proxy = setmetatable({}, { __newindex = native.refuse_write, __metatable = false })
hidden[empty_proxy] = {}

local function readonly_proxy(table)
  local metatable = { __index = table, __newindex = native.refuse_write, __metatable = empty_proxy }
  local proxy = setmetatable({}, metatable)
  hidden[proxy] = table
  return proxy, metatable
end

local function refusing_unknown(table)
  return setmetatable(table, { __index = native.refuse_unknown })
end

for _, name in ipairs({
  'bit', 'cjson', 'cmsgpack', 'coroutine', 'math', 'os', 'redis', 'string', 'struct', 'table',
}) do
  globals[name] = readonly_proxy(globals[name])
end
globals.server = globals.redis
getmetatable('').__metatable = readonly_proxy({ __index = globals.string })

local proxy, proxy_metatable = readonly_proxy(refusing_unknown(globals))
globals._G = proxy

-- While a library is loaded, `redis` is its only global variable.
local redis = readonly_proxy(refusing_unknown(native.redis_while_loading))
local while_loading = refusing_unknown({ redis = redis, server = redis })

-- Scripts get these only if the configuration says so.
local getfenv, setfenv = getfenv, setfenv

-- Nothing reads Lua's own global variables any more, and the collector would visit them in each cycle.
local originals = _G
for name in raw_next, originals do
  originals[name] = nil
end

return globals, while_loading, proxy_metatable, proxy, hidden, raw_next, globals.next, long_gmatch, long_gsub,
  run_in_coroutine, getfenv, setfenv
