-- Redisson's acquire. The lock is a hash, in which the owner's field counts its holds:
--
--     if not EXISTS lock or HEXISTS lock owner then HINCRBY lock owner 1; PEXPIRE lock ttl
--     else return PTTL lock
--
-- Returns the fencing token. If another owner holds the lock, returns minus its remaining ms (0: it has no ttl).
-- All ttls are in ms, and a number such as S63 is a fault in docs/faults.md.

-- The next line is code: a batch runs the text above it once, and the text below it for each lock.
-- For each lock:
local lock, fence = unpack(KEYS)
local owner, claim, label, ttl, fence_ttl = unpack(ARGV)

local remaining = redis.call('PTTL', lock)
if remaining == -2 then
  -- The lock is free.
  -- Added: a fencing token (`mint.lua`), with which a resource refuses the write of a paused holder (S07+f).
  local token = next_token(fence, fence_ttl, last_token(fence), reading or clock())
  -- Added: a server that refuses PEXPIRE would leave a lock without a ttl. So PEXPIRE is tested first, on the missing
  -- key. If the real one still fails, the hash is deleted.
  redis.call('PEXPIRE', lock, ttl)
  redis.call('HSET', lock, owner, 1, claim, label)
  local answer = redis.pcall('PEXPIRE', lock, ttl)
  if answer == 1 then return token end
  redis.call('DEL', lock)
  return answer
end

local count, is_counted = unpack(redis.call('HMGET', lock, owner, claim))
if not count then
  -- Added: other data with this name is an error (`clash.lua`), because a waiter could wait for ever (S10).
  if is_data(lock, remaining >= 0) then return redis.error_reply('UNKNOWNHASH This hash may not be a lock') end
  if remaining < 0 then return 0 end
  return -math.max(remaining, 1)
end

-- A re-entry keeps the token, unless the server has evicted it.
local token = last_token(fence)
if token == 0 then
  token = next_token(fence, fence_ttl, last_token(fence), reading or clock())
else
  -- The fence outlives the longest lease.
  redis.call('PEXPIRE', fence, math.max(tonumber(fence_ttl), redis.call('PTTL', fence)))
end
-- Added: the ttl never shrinks. Otherwise a short re-entry would end the lock while an outer hold relies on it.
if remaining < tonumber(ttl) then redis.call('PEXPIRE', lock, ttl) end
-- Added: a field for each claim, so that a request that is repeated after a lost reply counts once (S63).
if not is_counted then redis.call('HSET', lock, owner, count + 1, claim, label) end
return token
