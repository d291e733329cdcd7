-- Redisson's `forceUnlock` deletes the lock with all its holds:
--
--     if DEL lock == 1 then PUBLISH channel 0
--
-- Returns 1; 2 if the server refused the message; or 0 if the grant had ended.

local lock, fence = unpack(KEYS) -- The fence comes only if it was read.
local channel, publish, owner, token = unpack(ARGV)

-- Added: other data with this name stays (S10). A lock's fields are an owner (a uuid and a number) and its claims.
local has_owner = false
for _, field in ipairs(redis.call('HKEYS', lock)) do
  if field == owner then has_owner = true end
  local is_owner = string.find(field, '^%x+%-%x+%-%x+%-%x+%-%x+:%d+$')
  if not is_owner and not string.find(field, '^claim:%x+$') then
    return redis.error_reply('WRONGTYPE This hash is not a lock')
  end
end
-- Added: only the grant that the client has read ends, so a late request frees no later holder's lock (S18).
if not has_owner or is_interrupted(fence, token) then return replica_error(lock) or 0 end
redis.call('DEL', lock)
local sent = channel == '' or redis.pcall(publish, channel, '0')
return type(sent) == 'table' and 2 or 1
