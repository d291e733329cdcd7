-- What `../release.lua` does if the claim holds the lock, and the fence has its token.

local call, keys, args = redis.pcall, KEYS, ARGV
local lock, fence, value, channel, publish, token = keys[1], keys[2], args[1], args[2], args[3], args[4]

if call('GET', lock) == value and (not fence or call('GET', fence) == token) and call('DEL', lock) == 1 then
  local receivers = channel == '' and 0 or call(publish, channel, '0')
  if receivers == 0 then return 1 end
  return type(receivers) == 'table' and 2 or 2 + receivers
end
