-- Reads a lock and changes nothing. Returns {value, remaining ms (0: no ttl), fence}, or nil if the lock is free.

local lock, fence = unpack(KEYS) -- The fence comes only with fencing.

local held = redis.call('GET', lock)
if not held then return false end
return {held, math.max(redis.call('PTTL', lock), 0), fence and redis.call('GET', fence) or ''}
