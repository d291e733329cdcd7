-- Restarts the ttl of a lock that the claim still holds. Only the last renewal of an owner's only hold shortens
-- the ttl.
-- KEYS: lock, fence. ARGV: owner, claim, ttl in ms, ttl of the fence in ms, 1 for the last renewal, token.
-- Returns 1, or 0 if the hold has ended.

local hold = redis.pcall('HMGET', KEYS[1], ARGV[1], ARGV[2])
if hold.err or not hold[2] or is_interrupted(KEYS[2], ARGV[6]) then
  -- The claim does not hold the lock here. A replica may lag, so try a write without effect, which a replica refuses.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
  -- Data of another type is not the lock of the claim either.
  local refused = hold.err and not string.find(hold.err, 'WRONGTYPE')
  return refused and hold or 0
end
-- The fence outlives the longest lease.
redis.call('PEXPIRE', KEYS[2], math.max(tonumber(ARGV[4]), redis.call('PTTL', KEYS[2])))
local may_shorten = ARGV[5] == '1' and hold[1] == '1'
if may_shorten or redis.call('PTTL', KEYS[1]) < tonumber(ARGV[3]) then
  redis.call('PEXPIRE', KEYS[1], ARGV[3])
end
return 1
