-- Ends the grants that were read, and wakes the waiters.
-- KEYS: lock; fence; the holds if they were read. ARGV: channel (empty: no message), PUBLISH or SPUBLISH, and
-- those of `end_seen`.
-- Returns 1; 2 if the server refused the message; or 0 if the grants had ended.

local has_ended, refusal = end_seen(3, KEYS[3])
if not has_ended then return refusal or 0 end
local sent = ARGV[1] == '' or redis.pcall(ARGV[2], ARGV[1], '0')
return type(sent) == 'table' and 2 or 1
