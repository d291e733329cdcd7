-- Runs a script with a clock that stands still, refuses some of its commands, and records them all.
-- KEYS: those of the script. ARGV: those of the script; the clock in microseconds; the refused commands, by name or
-- by number, between spaces.
-- Returns the answer or the code of the error, and a line for each command.

local server, commands = redis, {}
local micros, refused = tonumber(ARGV[#ARGV - 1]), ARGV[#ARGV]
local now = math.floor(micros / 1000)
local ARGV = {unpack(ARGV, 1, #ARGV - 2)}
local redis = {error_reply = server.error_reply}

local function is_allowed(name)
  return not string.find(refused, ' ' .. name .. ' ', 1, true)
end

-- Redis 6.2 lacks this function.
if is_allowed('acl_check_cmd') then redis.acl_check_cmd = is_allowed end

function redis.pcall(...)
  local name, key, second, third, fourth = ...
  local line = {}
  for at, word in ipairs({...}) do line[at] = tostring(word) end
  if not (is_allowed(tostring(name)) and is_allowed(#commands + 1)) then
    commands[#commands + 1] = 'refused ' .. table.concat(line, ' ')
    return {err = 'NOPERM'}
  end
  commands[#commands + 1] = table.concat(line, ' ')
  if name == 'TIME' then
    local convert = now % 2 == 0 and tostring or tonumber -- Dragonfly answers with numbers.
    return {convert(math.floor(now / 1000)), convert(micros % 1000000)}
  elseif name == 'PTTL' then
    local ends = server.call('PEXPIRETIME', key)
    return ends < 0 and ends or ends - now
  elseif name == 'PEXPIRE' and (tonumber(second) or 0) > 0 then
    return server.pcall('PEXPIREAT', key, now + second)
  elseif name == 'SET' and third == 'PX' and (tonumber(fourth) or 0) > 0 then
    return server.pcall('SET', key, second, 'PXAT', now + fourth)
  end
  return server.pcall(...)
end

function redis.call(...)
  local answer = redis.pcall(...)
  if type(answer) == 'table' and answer.err then error(answer.err, 0) end
  return answer
end

local has_ended, answer = pcall(function()
--[[script]]
end)
local failure = type(answer) == 'table' and answer.err or not has_ended and tostring(answer)
if failure then answer = string.match(failure, '^%u+') or failure end
return {answer or false, table.concat(commands, '\n')}
