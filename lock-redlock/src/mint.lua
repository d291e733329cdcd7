-- Stores a fencing token, if the lock still belongs to this claim and no other claim has stored an equal or greater
-- token. Returns 1 if the token is stored, 0 if not.

local lock, fence = unpack(KEYS)
local claim, token, fence_ttl = unpack(ARGV)

local held = redis.call('GET', lock)
if not held or string.match(held, '^%x+') ~= claim then return 0 end
local last, minter = string.match(redis.call('GET', fence) or '', '^(%d+) (%x+)$')
if last and tonumber(last) >= tonumber(token) then
  -- The stored token never decreases, and no two claims share one.
  return (minter == claim and tonumber(last) == tonumber(token)) and 1 or 0
end
redis.call('SET', fence, token .. ' ' .. claim, 'PX', fence_ttl)
return 1
