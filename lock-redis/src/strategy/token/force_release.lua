-- The textbook frees a stuck lock with `DEL lock`. If that arrives late, it frees the next holder's lock (S18). So this
-- script ends only the grants that the client has read. Then it wakes the waiters, as `release.lua` does.
-- Returns 1 if it has ended a grant, 2 if it has but the server refused the message, and 0 if all had already ended.

local lock, fence, holds = unpack(KEYS) -- `holds` is passed only if the client has read it.
local channel, publish = unpack(ARGV, 1, 2) -- The rest is for `end_seen`.

local has_ended, refusal = end_seen(lock, fence, holds, 3)
if not has_ended then return refusal or 0 end
local sent = channel == '' or redis.pcall(publish, channel, '0')
return type(sent) == 'table' and 2 or 1
