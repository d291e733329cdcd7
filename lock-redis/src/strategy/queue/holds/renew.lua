
-- Restarts the ttl of a live hold, and leaves the others as they are. Only the last renewal shortens the hold.
-- Returns 1, or 0 if the claim no longer has its hold.

local is_last, token
lock, fence, holds = unpack(KEYS)
value, ttl, fence_ttl, is_last, token = unpack(ARGV)

local now = math.floor(clock() / 1000)
local held = redis.pcall('GET', lock)
if held ~= GROUP or not is_live(now) or is_forced() or is_interrupted(fence, token) then
  return replica_error(lock) or read_error(held) or 0
end
-- This ZREM removes nothing. A full server accepts it, and then accepts the script's later writes too.
redis.call('ZREM', holds, '')
keep_fence()
if is_last == '1' then
  redis.call('ZADD', holds, text(now + ttl), value)
else
  prolong(value, now + ttl)
end
settle(now)
return 1
