-- Deletes a lock with all its holds if it still has the grant that was read, but no other data with its name. A lock is
-- a hash whose fields are an owner (a uuid and a number) and its claims.
-- KEYS: lock; the fence if it was read. ARGV: channel (empty: no message), PUBLISH or SPUBLISH, owner, last token.
-- Returns 1; 2 if the server refused the message; or 0 if the grant had ended.

local has_owner = false
for _, field in ipairs(redis.call('HKEYS', KEYS[1])) do
  if field == ARGV[3] then has_owner = true end
  local is_owner = string.find(field, '^%x+%-%x+%-%x+%-%x+%-%x+:%d+$')
  if not is_owner and not string.find(field, '^claim:%x+$') then
    return redis.error_reply('WRONGTYPE This hash is not a lock')
  end
end
if not has_owner or is_interrupted(KEYS[2], ARGV[4]) then
  -- A replica may lag, so try a write without effect, which a replica refuses.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
  return 0
end
redis.call('DEL', KEYS[1])
local sent = ARGV[1] == '' or redis.pcall(ARGV[2], ARGV[1], '0')
return type(sent) == 'table' and 2 or 1
