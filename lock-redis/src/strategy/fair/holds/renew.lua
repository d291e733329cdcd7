
-- Restarts the ttl of a live hold, and leaves the others as they are. Only the last renewal shortens the hold.
-- KEYS: lock, fence, holds. The arguments and the result are those of `token/renew.lua`.

local now = math.floor(clock() / 1000)
local held = redis.pcall('GET', KEYS[1])
if held ~= GROUP or not is_live(now) or is_forced() or is_interrupted(KEYS[2], ARGV[5]) then
  -- The claim has no hold here. A replica may lag, so try a write without effect, which a replica refuses.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
  local refused = type(held) == 'table' and not string.find(held.err, 'WRONGTYPE')
  return refused and held or 0
end
-- No hold is empty, so this removes nothing. After this write a full server accepts the others.
redis.call('ZREM', HOLDS, '')
keep_fence()
if ARGV[4] == '1' then
  redis.call('ZADD', HOLDS, text(now + ARGV[2]), ARGV[1])
else
  prolong(ARGV[1], now + ARGV[2])
end
settle(now)
return 1
