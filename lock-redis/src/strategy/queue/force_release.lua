
-- Ends the grants that the client has read, and hands a free lock over.
-- Returns {released, left}. `released` is 1 if it has ended a grant, else 0. `left` says what is left to do:
--   0  Nothing.
--   1  The script has stopped after `LIMIT` waiters. The client runs `release.lua`, which continues the hand-over.
--   2  The user may not send the message to the next waiter. That waiter gets the lock when it asks again.
--   3  Holds that have joined since the read keep the lock. The client runs `holds/release.lua`, which admits the
--      waiters that fit now.

lock, fence, queue, alive, holds = unpack(KEYS) -- `holds` is passed only if the client has read it.
value, entry, fence_ttl, publish, channels, pickup_ttl = unpack(ARGV, 1, 6) -- The rest is for `end_seen`.

local has_ended, refusal = end_seen(lock, fence, holds, 7)
if not has_ended then return refusal or {0, 0} end
if redis.pcall('GET', lock) then return {1, 3} end
local done, _, left = pcall(hand_over, nil, clock())
return {1, done and left or 0}
