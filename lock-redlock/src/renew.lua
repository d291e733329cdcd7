-- Restarts the ttl of a lock that still belongs to this claim. Only the last renewal shortens the ttl, and none
-- recreates the lock. Returns the round of the vote if the lock was renewed, 0 if not.

local lock, fence = unpack(KEYS) -- The fence comes only with fencing.
local claim, ttl, fence_ttl, won, is_last, token = unpack(ARGV) -- `won` is the round that won the lock.

local held = redis.pcall('GET', lock)
if read_error(held) then return held end
local holder, round = string.match(type(held) == 'string' and held or '', '^(%x+):(%d+)')
if holder ~= claim then return replica_error(lock) or 0 end
if not is_of_grant(round, won, fence, token) then
  -- Delete the vote of a lost round, so that the holder can restore its vote here.
  if tonumber(round) < tonumber(won) then redis.call('DEL', lock) end
  return 0
end
if fence then redis.call('PEXPIRE', fence, fence_ttl) end
if is_last == '1' or redis.call('PTTL', lock) < tonumber(ttl) then
  redis.call('PEXPIRE', lock, ttl)
end
return tonumber(round)
