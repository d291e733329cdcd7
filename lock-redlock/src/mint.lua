-- Stores a fencing token, if the lock still belongs to this claim, no later round has voted, and no other claim has
-- stored an equal or greater token. Returns 1 if the token is stored, 0 if not.

local lock, fence = unpack(KEYS)
local claim, token, fence_ttl, round = unpack(ARGV)

local holder, voted = string.match(redis.call('GET', lock) or '', '^(%x+):(%d+)')
-- If a later round of this claim has voted here, this request is late. Its token could replace that of the grant.
if holder ~= claim or tonumber(voted) > tonumber(round) then return 0 end
local last, minter = string.match(redis.call('GET', fence) or '', '^(%d+) (%x+)$')
if last and tonumber(last) >= tonumber(token) then
  -- The stored token never decreases, and no two claims share one.
  return (minter == claim and tonumber(last) == tonumber(token)) and 1 or 0
end
redis.call('SET', fence, token .. ' ' .. claim, 'PX', fence_ttl)
return 1
