-- Reads a lock that a group has held a moment ago.
-- KEYS: lock, fence, alive, holds. Returns the same as `fair/inspect.lua`, and then the number of live holds.

local time = redis.call('TIME')
local now = string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
return {
  redis.call('GET', KEYS[1]), redis.call('PTTL', KEYS[1]),
  redis.call('GET', KEYS[2]),
  redis.call('ZCOUNT', KEYS[3], '(' .. now, '+inf'),
  redis.call('ZCOUNT', KEYS[4], now, '+inf'),
}
