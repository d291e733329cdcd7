-- Restores the vote of a claim that holds the lock on other nodes, if the lock is free here. It never changes a vote
-- that exists. Returns the round of the claim's vote, or 0 if another claim has the lock.

-- The label has a colon before it, or is empty. The fence, its ttl and the token come only with fencing.
local lock, fence = unpack(KEYS)
local claim, round, ttl, label, token, fence_ttl = unpack(ARGV)

local held = redis.call('GET', lock)
local holder, voted = string.match(held or '', '^(%x+):(%d+)')
if held and holder ~= claim then return 0 end
if fence then
  -- A node that has lost its data learns the token again. The stored token never decreases.
  local last = string.match(redis.call('GET', fence) or '', '^(%d+) %x+$')
  if tonumber(last or '0') < tonumber(token) then
    redis.call('SET', fence, token .. ' ' .. claim, 'PX', fence_ttl)
  end
end
if not held then redis.call('SET', lock, claim .. ':' .. round .. label, 'PX', ttl) end
return tonumber(voted or round)
