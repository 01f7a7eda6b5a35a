-- Calls every function that a script can reach with random arguments, and feeds the decoders with damaged input.
-- The test defines `seed` and `rounds`. Returns 'survived', or what went wrong.
math.randomseed(seed)
local random = math.random
local function pick(list) return list[random(#list)] end

local functions = {}
local function collect(table)
  for name, value in pairs(table) do
    if type(value) == 'function' and name ~= 'randomseed' and name ~= 'random' then
      functions[#functions + 1] = value
    end
  end
end
for _, library in ipairs({ _G, redis, bit, cjson, cjson.new(), cmsgpack, struct, string, table, math, coroutine }) do
  collect(library)
end

local function nested(depth)
  local value = {}
  for _ = 1, depth do value = { value } end
  return value
end
local looped = {}
looped.next = looped

local NUMBERS = { 0, -1, 1, 2, 3, 0.5, 255, 7999, 8000, 2 ^ 31 - 1, 2 ^ 31, -2 ^ 31, 2 ^ 32, 2 ^ 53, 2 ^ 63, 1e308, 1 / 0, 0 / 0 }
local STRINGS = {
  '', 'x', '\0', '1', '0x10', '1e3', 'on', 'count', 'PING', 'LRANGE', '%', '%s%d%q', '(.-)()', '[^', '%b()', '\27Lua',
  '>I2c0s', 'i33', 'c0', '!3', '{"a":[1,null,"\\u00e9"]}', '[[[[', '\146\1\161x', '\221\255\255\255\255', 'return 1',
  ('ab'):rep(300), ('['):rep(3000), ('\145'):rep(5000), ('\1'):rep(7950),
}
local MAKERS = {
  function() return pick(NUMBERS) end,
  function() return pick(NUMBERS) end,
  function() return pick(STRINGS) end,
  function() return pick(STRINGS) end,
  function() return pick({ true, false, cjson.null, _G, redis, looped }) end,
  function() return pick(functions) end,
  function() end,
  function() return nested(pick({ 0, 1, 20, 1200 })) end,
  function() return { 3, 1, 2, err = pick(STRINGS), [pick({ 0.5, 5, true })] = 1 } end,
  function() return setmetatable({}, { __index = error, __call = error, __is_cjson_array = true }) end,
  function() return coroutine.create(pick({ function(...) return coroutine.yield(...) end, function() error({}) end })) end,
  function() return function() collectgarbage() end end,
}

local function call_at_random()
  local args, count = {}, random(0, 4)
  for index = 1, count do args[index] = pick(MAKERS)() end
  -- Sometimes fill the stack of the call to its end.
  if random(50) == 1 then
    count = random(7970, 7997)
    for index = #args + 1, count do args[index] = args[1] end
  end
  local callee = pick(functions)
  pcall(function() return callee(unpack(args, 1, count)) end)
end

local function document(depth)
  local kind = random(depth > 3 and 4 or 6)
  if kind == 1 then return random(-70000, 70000) / pick({ 1, 8, 100 }) end
  if kind == 2 then return string.char(random(0, 255), random(0, 127)):rep(random(0, 20)) end
  if kind <= 4 then return kind == 3 end
  local table = {}
  for index = 1, random(6) do table[kind == 5 and index or 'k' .. random(99)] = document(depth + 1) end
  return table
end

local function is_same(one, other)
  if type(one) ~= 'table' or type(other) ~= 'table' then return one == other end
  for key, value in pairs(one) do if not is_same(value, other[key]) then return false end end
  for key in pairs(other) do if one[key] == nil then return false end end
  return true
end

local json = cjson.new()
for _ = 1, rounds do
  call_at_random()
  local value = document(0)
  for encode, decode in pairs({ [json.encode] = json.decode, [cmsgpack.pack] = cmsgpack.unpack }) do
    local text = encode(value)
    if not is_same(value, decode(text)) then return 'changed: ' .. json.encode(value) end
    local at = random(#text)
    pcall(decode, text:sub(1, at - 1) .. string.char(random(0, 255)) .. text:sub(at + random(0, 2)))
  end
end
return 'survived'
