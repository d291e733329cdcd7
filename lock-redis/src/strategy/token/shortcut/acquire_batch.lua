-- What `acquire.lua` beside this file does, for the locks of a batch that have one ttl.

local call, keys, args = redis.pcall, KEYS, ARGV
local signs, ttl, fence_ttl = args[2], args[3], args[4] -- The value of each lock follows.

local time = signs == '+==' and call('TIME')
if time and not time.err then
  local token = time[1] .. string.sub('00000' .. time[2], -6)
  -- Locks that have shared a batch before have the same last token, which is then compared only once.
  local length, lower = #token, false
  usual = time[1] * 1000000 + time[2]
  for at = 1, #keys / 2 do
    local lock, fence = keys[2 * at - 1], keys[2 * at]
    local last = call('GET', lock) and '' or call('GET', fence)
    if (last == lower or not last or #last == length and last < token)
      and call('SET', fence, token, 'PX', fence_ttl).ok
      and call('SET', lock, args[4 + at], 'PX', ttl).ok then
      lower = last
    else
      unusual[at] = true
    end
  end
end
