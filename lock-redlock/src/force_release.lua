-- Deletes the lock of another library if it still has the value that was read, and wakes the waiters.
-- Returns 1; 2 if the server refused the message; or 0 if the lock has another value.

local lock = unpack(KEYS)
-- `publish` is PUBLISH or SPUBLISH. An empty channel: no message. In the value, `%XX` is a byte.
local channel, publish, escaped = unpack(ARGV)

local value = string.gsub(escaped, '%%(%x%x)', function(hex) return string.char(tonumber(hex, 16)) end)
if redis.call('GET', lock) ~= value then return replica_error(lock) or 0 end
redis.call('DEL', lock)
local sent = channel == '' or redis.pcall(publish, channel, '0')
return type(sent) == 'table' and 2 or 1
