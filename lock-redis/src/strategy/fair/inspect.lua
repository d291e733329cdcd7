-- Reads the lock.
-- KEYS: lock, fence, alive; for a group also its holds. Returns the value, the remaining ms, the last fencing token, and
-- the number of live waiters; for a group also that of its live holds.

local time = redis.call('TIME')
local now = string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
return {
  redis.call('GET', KEYS[1]), redis.call('PTTL', KEYS[1]),
  redis.call('GET', KEYS[2]),
  redis.call('ZCOUNT', KEYS[3], '(' .. now, '+inf'),
  KEYS[4] and redis.call('ZCOUNT', KEYS[4], now, '+inf'),
}
