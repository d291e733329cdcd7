-- The textbook acquires with one command:
--
--     SET lock value NX PX ttl
--
-- Without fencing tokens, `Token` sends just that. This script follows if the key exists. With `min_replicas`, it runs
-- instead of the command. In a script, GET and then SET is the same as NX.
-- Returns 1. If another claim holds the lock, returns minus its remaining ms (0: it has no ttl).

local lock = unpack(KEYS)
local value, ttl = unpack(ARGV)

local held = redis.call('GET', lock)
if not held then
  redis.call('SET', lock, value, 'PX', ttl)
  return 1
end
local remaining = redis.call('PTTL', lock)
if held ~= value then
  -- Added: the remaining time, because no message wakes a waiter when a crashed holder's lock ends (S52).
  if remaining < 0 then return 0 end
  return -math.max(remaining, 1)
end
-- Added: a claim whose reply was lost finds its own lock. NX would lock it out (S04).
if remaining < tonumber(ttl) then redis.call('PEXPIRE', lock, ttl) end
return 1
