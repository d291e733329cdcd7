-- The textbook compares and extends in one step, so that a late renewal extends no other client's lock (S29):
--
--     if GET lock == value then PEXPIRE lock ttl
--
-- Returns 1, or 0 if the claim does not hold the lock.

local lock, fence = unpack(KEYS) -- `fence` is passed only with fencing tokens.
local value, ttl, fence_ttl, is_last, token = unpack(ARGV)

local held = redis.pcall('GET', lock)
-- Added: the token, because a late copy of the claim's acquire may have taken the lock again meanwhile.
if held ~= value or is_interrupted(fence, token) then
  -- Added: a master that has become a replica may lag, so it must not answer "not held" (S35demoted).
  return replica_error(lock) or read_error(held) or 0
end
-- Added: the last token outlives the lock, so the next one is greater even if the server's clock steps back.
if fence then redis.call('PEXPIRE', fence, fence_ttl) end
-- Added: only the last renewal shortens the ttl. Any other may arrive late, and would undo an extension.
if is_last == '1' or redis.call('PTTL', lock) < tonumber(ttl) then
  redis.call('PEXPIRE', lock, ttl)
end
return 1
