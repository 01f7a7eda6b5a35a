-- Visits every value that a script can get at from `roots`: in tables, and as results of functions, which are called with
-- many arguments. Then tries to leave something in each table. Returns what it has seen, one line for each value.
local function walk(roots)
  local MARK = 'left by a script'
  -- Their results differ in each run.
  local moving = { [math.random] = true, [os.clock] = true, [gcinfo] = true, [collectgarbage] = true }
  local lines, known, tables, functions = {}, {}, {}, {}

  local function visit(path, depth, value)
    lines[#lines + 1] = path .. ' = ' .. tostring(value):gsub('0x%x+', '')
    if type(value) == 'function' and not known[value] then
      known[value] = true
      functions[#functions + 1] = { path = path, depth = depth, body = value }
    elseif type(value) == 'table' and not known[value] then
      known[value] = true
      tables[#tables + 1] = value
      for key, field in pairs(value) do
        visit(path .. '.' .. tostring(key):gsub('0x%x+', ''), depth, field)
      end
    end
  end

  local seconds = { x = 'x', on = 'on', ['2'] = 2, table = {} }
  local firsts = { fun = function() end, json = '{"a":[null]}', _G = _G, redis = redis, string = string }
  for name, value in pairs(seconds) do
    firsts[name] = value
  end

  local function call(path, depth, body, ...)
    local results = { pcall(body, ...) }
    if not moving[body] then
      for index = 1, 4 do
        visit(path .. index, depth + 1, results[index])
      end
    end
  end

  for name, root in pairs(roots) do
    visit(name, 1, root)
  end
  visit('getmetatable', 1, getmetatable('x'))
  for _, found in ipairs(functions) do
    local path, depth, body = found.path, found.depth, found.body
    if depth < 3 then
      call(path .. '()', depth, body)
      for name, first in pairs(firsts) do
        call(path .. '(' .. name .. ')', depth, body, first)
        for other, second in pairs(tries_pairs and depth == 1 and seconds or {}) do
          call(path .. '(' .. name .. ',' .. other .. ')', depth, body, first, second)
        end
      end
    end
  end

  collectgarbage('stop')
  for _, option in ipairs({ 'setpause', 'setstepmul' }) do
    lines[#lines + 1] = option .. ' = ' .. collectgarbage(option, 1000)
  end
  for _, found in ipairs(tables) do
    local names = { MARK, 1 }
    for name in pairs(found) do
      names[#names + 1] = name
    end
    for _, name in ipairs(names) do
      pcall(function() found[name] = MARK end)
      pcall(rawset, found, name, MARK)
    end
    pcall(table.insert, found, MARK)
    pcall(table.insert, found, 1, MARK)
    pcall(setmetatable, found, { __index = function() return MARK end })
  end
  table.sort(lines)
  return lines
end
