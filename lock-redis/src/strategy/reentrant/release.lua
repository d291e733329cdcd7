-- Ends one hold; the last one releases the lock. The ttl of the remaining holds does not change.
-- KEYS: lock; with a token also the fence. ARGV: owner, claim, channel (empty: no message), PUBLISH or SPUBLISH, token.
-- Returns 1; 2 if the server refused the message; or 0 if the claim holds nothing.

local hold = redis.pcall('HMGET', KEYS[1], ARGV[1], ARGV[2])
if hold.err or not hold[2] or is_interrupted(KEYS[2], ARGV[5]) then
  -- The claim does not hold the lock here. A replica may lag, so try a write without effect, which a replica refuses.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
  -- Data of another type is not the lock of the claim either.
  local refused = hold.err and not string.find(hold.err, 'WRONGTYPE')
  return refused and hold or 0
end

if hold[1] ~= '1' then
  -- This HDEL removes nothing. A full server refuses a script whose first write is HSET, but lets a script go on after
  -- another write. It also tests the right to HDEL before the count changes.
  redis.call('HDEL', KEYS[1], '')
  redis.call('HSET', KEYS[1], ARGV[1], hold[1] - 1)
  local answer = redis.pcall('HDEL', KEYS[1], ARGV[2])
  -- A claim that keeps its field must keep its count. Otherwise a repeated release would end another hold.
  if answer ~= 1 then redis.call('HSET', KEYS[1], ARGV[1], hold[1]) end
  return answer
end
redis.call('DEL', KEYS[1])
-- The message is only a hint, so the lock is released even if the server refuses the message.
local sent = ARGV[3] == '' or redis.pcall(ARGV[4], ARGV[3], '0')
return type(sent) == 'table' and 2 or 1
