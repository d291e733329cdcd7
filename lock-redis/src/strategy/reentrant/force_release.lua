-- Redisson's `forceUnlock` deletes the lock with all its holds:
--
--     if DEL lock == 1 then PUBLISH channel 0
--
-- Returns 1 if it has ended the grant, 2 if it has but the server refused the message, and 0 if it had already ended.

local lock, fence = unpack(KEYS) -- `fence` is passed only if it was read.
local channel, publish, owner, token = unpack(ARGV)

-- Added: other data with this name stays (S10). A lock has one owner (a uuid and a number) with a count, and claims.
local NO_LOCK = 'WRONGTYPE This hash is not a lock'
local fields, holder = redis.call('HKEYS', lock), nil
for _, field in ipairs(fields) do
  if not string.find(field, '^claim:%x+$') then
    if holder or not string.find(field, '^%x+%-%x+%-%x+%-%x+%-%x+:%d+$') then return redis.error_reply(NO_LOCK) end
    holder = field
  end
end
local has_count = holder and string.find(redis.call('HMGET', lock, holder)[1], '^%d+$')
if #fields > 0 and not has_count then return redis.error_reply(NO_LOCK) end
-- Added: only the grant that the client has read ends, so a late request frees no later holder's lock (S18).
if holder ~= owner or is_interrupted(fence, token) then return replica_error(lock) or 0 end
redis.call('DEL', lock)
local sent = channel == '' or redis.pcall(publish, channel, '0')
return type(sent) == 'table' and 2 or 1
