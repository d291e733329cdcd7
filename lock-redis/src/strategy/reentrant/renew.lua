-- Redisson's watchdog sends this after each third of the ttl:
--
--     if HEXISTS lock owner then PEXPIRE lock ttl
--
-- Returns 1, or 0 if the hold has ended.

local lock, fence = unpack(KEYS)
local owner, claim, ttl, fence_ttl, is_last, token = unpack(ARGV)

local fields = redis.pcall('HMGET', lock, owner, claim)
local count, is_counted = unpack(fields)
-- Added: the claim's field, so that a renewal that outlives its hold extends no later hold of the owner (S28). And the
-- token, because a late copy of the claim's acquire may have taken the lock again meanwhile.
if not is_counted or is_interrupted(fence, token) then
  -- Added: a master that has become a replica may lag, so it must not answer "not held" (S35demoted).
  return replica_error(lock) or read_error(fields) or 0
end
-- Added: the last token outlives the longest lease, so the next one is greater even if the clock steps back.
redis.call('PEXPIRE', fence, math.max(tonumber(fence_ttl), redis.call('PTTL', fence)))
-- Added: only the last renewal of the only hold shortens the ttl. Any other could end a lease that is still valid.
local may_shorten = is_last == '1' and count == '1'
if may_shorten or redis.call('PTTL', lock) < tonumber(ttl) then
  redis.call('PEXPIRE', lock, ttl)
end
return 1
