-- Restarts the ttl of a lock that the claim still holds. Only the last renewal shortens the ttl, because any other
-- request may be an old one that arrives late.
-- KEYS: lock; with fencing tokens also the fence. ARGV: value of the claim, ttl in ms, ttl of the fence in ms,
-- 1 for the last renewal, token.
-- Returns 1, or 0 if the claim does not hold the lock.

local held = redis.pcall('GET', KEYS[1])
if held ~= ARGV[1] or is_interrupted(KEYS[2], ARGV[5]) then
  -- The claim does not hold the lock here. A replica may lag, so try a write without effect, which a replica refuses.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
  -- Data of another type is not the lock of the claim either.
  local refused = type(held) == 'table' and not string.find(held.err, 'WRONGTYPE')
  return refused and held or 0
end
if KEYS[2] then redis.call('PEXPIRE', KEYS[2], ARGV[3]) end
if ARGV[4] == '1' or redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
  redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
return 1
