-- Deletes the lock if the claim holds it. A full server accepts every command here.
-- KEYS: lock; with a token also the fence.
-- ARGV: value of the claim, channel (empty: no message), PUBLISH or SPUBLISH, token.
-- Returns 1; 2 if the server refused the message; or 0 if the claim does not hold the lock.

local held = redis.pcall('GET', KEYS[1])
if held ~= ARGV[1] or is_interrupted(KEYS[2], ARGV[4]) then
  -- The claim does not hold the lock here. A replica may lag, so try a write without effect, which a replica refuses.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
  -- Data of another type is not the lock of the claim either.
  local refused = type(held) == 'table' and not string.find(held.err, 'WRONGTYPE')
  return refused and held or 0
end
redis.call('DEL', KEYS[1])
-- The message is only a hint, so the lock is released even if the server refuses the message.
local sent = ARGV[2] == '' or redis.pcall(ARGV[3], ARGV[2], '0')
return type(sent) == 'table' and 2 or 1
