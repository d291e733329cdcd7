-- Deletes a lock if it belongs to this claim, and wakes the waiters. A server that is out of memory still accepts every
-- command used here. Returns 1 if the lock was deleted; 2 if it was and the server refused the message; 2 plus the
-- number of receivers if the message had any; 0 if the lock was not deleted, or if the vote was not part of the grant.

local lock, fence = unpack(KEYS) -- The fence comes only with a token.
-- `lost` is the number of a lost round, so that votes of later rounds stay; empty means any round. The others may be
-- missing: the channel (empty: no message) with PUBLISH or SPUBLISH, and the round and the token of a grant.
local claim, lost, channel, publish, won, token = unpack(ARGV)

local held = redis.pcall('GET', lock)
if read_error(held) then return held end
if type(held) ~= 'string' or string.sub(held, 1, #claim + 1) ~= claim .. ':' then return replica_error(lock) or 0 end
local round = string.match(held, '^%x+:(%d+)')
if lost ~= '' and tonumber(round) > tonumber(lost) then return 0 end
local counts = is_of_grant(round, won or 0, fence, token)
redis.call('DEL', lock)
-- The message is only a hint, so the lock is released even if the server refuses the message.
local receivers = (channel or '') == '' and 0 or redis.pcall(publish, channel, '0')
if not counts then return 0 end
if receivers == 0 then return 1 end
return type(receivers) == 'table' and 2 or 2 + receivers
