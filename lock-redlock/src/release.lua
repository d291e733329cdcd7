-- Deletes a lock if it belongs to this claim, and wakes the waiters. A server that is out of memory still accepts every
-- command used here. KEYS: lock. ARGV: claim; the number of a lost round, so that votes of later rounds stay (or empty:
-- any round); to wake the waiters also the channel (empty: no message), and PUBLISH or SPUBLISH. For a grant also
-- the round that won it; with fencing also its token, and the fence as a second key.
-- Returns 1 if the lock was deleted; 2 if it was and the server refused the message; 0 if not, or if the vote was
-- not part of the grant.

local held = redis.pcall('GET', KEYS[1])
-- If the key has another type, another program wrote it: the lock is not ours.
if type(held) == 'table' and not string.find(held.err, 'WRONGTYPE') then return held end
if type(held) ~= 'string' or string.sub(held, 1, #ARGV[1] + 1) ~= ARGV[1] .. ':' then
  -- Not ours, unless this server is a replica that lags. Try a write without effect: a replica answers READONLY.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
  return 0
end
local round = string.match(held, '^%x+:(%d+)')
if ARGV[2] ~= '' and tonumber(round) > tonumber(ARGV[2]) then return 0 end
local counts = is_of_grant(round, ARGV[5] or 0, KEYS[2], ARGV[6])
redis.call('DEL', KEYS[1])
-- The message is only a hint, so the lock is released even if the server refuses the message.
local sent = (ARGV[3] or '') == '' or redis.pcall(ARGV[4], ARGV[3], '0')
if not counts then return 0 end
return type(sent) == 'table' and 2 or 1
