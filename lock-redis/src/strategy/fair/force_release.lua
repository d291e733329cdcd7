
-- Ends the grants that were read, and hands a free lock over.
-- KEYS also: 5 the holds, if they were read. ARGV also: from 7 those of `end_seen`.
-- The result is that of `release.lua`.

local has_ended, refusal = end_seen(7, KEYS[5])
if not has_ended then return refusal or {0, 0} end
if redis.pcall('GET', KEYS[1]) then return {1, 3} end
local done, _, left = pcall(hand_over, nil, clock())
return {1, done and left or 0}
