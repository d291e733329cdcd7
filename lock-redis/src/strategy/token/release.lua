-- The textbook compares and deletes in one step, so that a late release frees no other client's lock (S18, S19):
--
--     if GET lock == value then DEL lock
--
-- Returns 0 if the claim does not hold the lock. Any other number means that the lock is released: 1 if no client has
-- received a message, 2 if the server refused the message, and 2 + n if n clients have received it.
-- A full server accepts every command here (S26a).

local lock, fence = unpack(KEYS) -- `fence` is passed only with a token.
local value, channel, publish, token = unpack(ARGV) -- `publish` is PUBLISH or SPUBLISH. An empty channel: no message.

local held = redis.pcall('GET', lock)
-- Added: the token, because a late copy of the claim's acquire may have taken the lock again meanwhile.
if held ~= value or is_interrupted(fence, token) then
  -- Added: a master that has become a replica may lag, so it must not answer "not held" (S35demoted).
  return replica_error(lock) or read_error(held) or 0
end
redis.call('DEL', lock)
-- Added: a message, so that waiters need not poll. It comes last, so a refusal cannot prevent the release (S26d).
local receivers = channel == '' and 0 or redis.pcall(publish, channel, '0')
if receivers == 0 then return 1 end
return type(receivers) == 'table' and 2 or 2 + receivers
