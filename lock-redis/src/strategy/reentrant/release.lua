-- Redisson's release in its classic form ends one hold, and the last one frees the lock:
--
--     if not HEXISTS lock owner then return
--     if HINCRBY lock owner -1 > 0 then PEXPIRE lock ttl else DEL lock; PUBLISH channel 0
--
-- Here the ttl of the remaining holds does not change, because they may have a longer lease than this one.
-- Returns 0 if the claim holds nothing. Any other number means that its hold has ended: 1 if no client has received a
-- message, 2 if the server refused the message, and 2 + n if n clients have received it.

local lock, fence = unpack(KEYS) -- `fence` is passed only with a token.
-- `publish` is PUBLISH or SPUBLISH. An empty channel: no message.
local owner, claim, channel, publish, token = unpack(ARGV)

local fields = redis.pcall('HMGET', lock, owner, claim)
local count, is_counted = unpack(fields)
-- Added: the claim's field, so that a release that is repeated after a lost reply ends no other hold (S23). Redisson
-- now keeps a key for each release instead.
-- Added: the token, because a late copy of the claim's acquire may have taken the lock again meanwhile.
if not is_counted or is_interrupted(fence, token) then
  -- Added: a master that has become a replica may lag, so it must not answer "not held" (S35demoted).
  return replica_error(lock) or read_error(fields) or 0
end

if count ~= '1' then
  -- Added: an HDEL that removes nothing. A full server refuses a script whose first write is HSET, but lets it go on
  -- after another write (S26a). It also tests the permission for HDEL before the count changes.
  redis.call('HDEL', lock, '')
  redis.call('HSET', lock, owner, count - 1)
  local answer = redis.pcall('HDEL', lock, claim)
  -- A claim that keeps its field must keep its count. Otherwise a repeated release would end another hold.
  if answer ~= 1 then redis.call('HSET', lock, owner, count) end
  return answer
end
-- Added: HDEL keeps any fields that an application has written into the hash, and otherwise deletes the key. DEL is the
-- fallback for a user who never re-enters, and has no permission for HDEL.
if redis.pcall('HDEL', lock, owner, claim) ~= 2 then redis.call('DEL', lock) end
-- Added: the message is only a hint, so a refusal does not fail the release (S26d).
local receivers = channel == '' and 0 or redis.pcall(publish, channel, '0')
if receivers == 0 then return 1 end
return type(receivers) == 'table' and 2 or 2 + receivers
