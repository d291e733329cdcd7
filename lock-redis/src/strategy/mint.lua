-- How a fencing token is made. The key `fence` has the last one.

-- The last reading of the clock, as a number and as text. Most tokens equal it, and reusing this text is much cheaper
-- than formatting a number.
local reading, digits

-- The server's clock in microseconds.
local function clock()
  local time = redis.call('TIME')
  reading, digits = time[1] * 1000000 + time[2], time[1] .. string.sub('00000' .. time[2], -6)
  return reading
end

-- Lua's own number format would round a token to 14 digits.
local function text(number)
  return string.format('%.0f', number)
end

-- Zero if there is none.
local function last_token(fence)
  return tonumber(redis.call('GET', fence) or 0) or 0
end

-- Stores and returns the token after `last`. A plain counter would start again on a server that has lost its data
-- (S43), so the token is at least the clock's `time`. There is only one write, so an error cannot leave a lower token.
local function next_token(fence, fence_ttl, last, time)
  local token = math.max(last + 1, time)
  redis.call('SET', fence, token == reading and digits or text(token), 'PX', fence_ttl)
  return token
end

