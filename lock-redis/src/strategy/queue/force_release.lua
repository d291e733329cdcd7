
-- Ends the grants that were read, and hands a free lock over. The result is that of `release.lua`.

lock, fence, queue, alive, holds = unpack(KEYS) -- `holds` is passed only if the client has read it.
value, entry, fence_ttl, publish, channels, pickup_ttl = unpack(ARGV, 1, 6) -- The rest is for `end_seen`.

local has_ended, refusal = end_seen(lock, fence, holds, 7)
if not has_ended then return refusal or {0, 0} end
if redis.pcall('GET', lock) then return {1, 3} end
local done, _, left = pcall(hand_over, nil, clock())
return {1, done and left or 0}
