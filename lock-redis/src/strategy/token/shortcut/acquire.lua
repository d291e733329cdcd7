-- What `../acquire.lua` does if the lock is free and the clock is past the last token: the same writes in the same
-- order. Tokens of one length are compared as texts, because that is cheaper than to convert them.

local call, keys, args = redis.pcall, KEYS, ARGV
local lock, fence, value, ttl, fence_ttl = keys[1], keys[2], args[1], args[2], args[3]

if not call('GET', lock) then
  local last, time = call('GET', fence), call('TIME')
  local micros = time[2] -- Dragonfly gives a number, and Redis a text.
  local token = micros and time[1] .. string.sub('00000' .. micros, -6)
  if token and (not last or #last == #token and last < token)
    and call('SET', fence, token, 'PX', fence_ttl).ok
    and call('SET', lock, value, 'PX', ttl).ok then
    return time[1] * 1000000 + micros
  end
end
