-- Restarts the ttl of a lock that still belongs to this claim. Only the last renewal shortens the ttl, and none
-- recreates the lock. KEYS: lock; with fencing also the fence. ARGV: claim, ttl in ms, ttl of the fence in ms, round
-- that won the lock, 1 for the last renewal, token.
-- Returns the round of the vote if the lock was renewed, 0 if not.

local held = redis.pcall('GET', KEYS[1])
-- If the key has another type, another program wrote it: the lock is not ours.
if type(held) == 'table' and not string.find(held.err, 'WRONGTYPE') then return held end
local claim, round = string.match(type(held) == 'string' and held or '', '^(%x+):(%d+)')
if claim ~= ARGV[1] then
  -- Not ours, unless this server is a replica that lags. Try a write without effect: a replica answers READONLY.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
  return 0
end
if not is_of_grant(round, ARGV[4], KEYS[2], ARGV[6]) then
  -- A vote of a lost round makes room for a restored one.
  if tonumber(round) < tonumber(ARGV[4]) then redis.call('DEL', KEYS[1]) end
  return 0
end
if KEYS[2] then redis.call('PEXPIRE', KEYS[2], ARGV[3]) end
if ARGV[5] == '1' or redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
  redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
return tonumber(round)
