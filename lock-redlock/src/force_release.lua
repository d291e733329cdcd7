-- Deletes the lock of another library if it still has the value that was read, and wakes the waiters.
-- KEYS: lock. ARGV: channel (empty: no message), PUBLISH or SPUBLISH, value (`%XX` is a byte).
-- Returns 1; 2 if the server refused the message; or 0 if the lock has another value.

local value = string.gsub(ARGV[3], '%%(%x%x)', function(hex) return string.char(tonumber(hex, 16)) end)
if redis.call('GET', KEYS[1]) ~= value then
  -- A replica may lag. Try a write without effect: a replica answers READONLY.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
  return 0
end
redis.call('DEL', KEYS[1])
local sent = ARGV[1] == '' or redis.pcall(ARGV[2], ARGV[1], '0')
return type(sent) == 'table' and 2 or 1
