-- Reads the lock. Returns the value, the remaining ms, the last fencing token, and the number of live waiters. For a
-- group it also returns the number of live holds.

local lock, fence, alive, holds = unpack(KEYS) -- `holds` is passed only for a group.

local time = redis.call('TIME')
local now = string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
return {
  redis.call('GET', lock), redis.call('PTTL', lock),
  redis.call('GET', fence),
  redis.call('ZCOUNT', alive, '(' .. now, '+inf'),
  holds and redis.call('ZCOUNT', holds, now, '+inf'),
}
