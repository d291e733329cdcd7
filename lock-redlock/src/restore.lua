-- Restores the vote of a claim that holds the lock on other nodes, if the lock is free here. It never changes a vote
-- that exists. KEYS: lock; with fencing also the fence. ARGV: claim, round, ttl in ms, label with a colon before it (or
-- empty); with fencing also the claim's token and the ttl of the fence in ms.
-- Returns the round of the claim's vote, or 0 if another claim has the lock.

local held = redis.call('GET', KEYS[1])
local claim, round = string.match(held or '', '^(%x+):(%d+)')
if held and claim ~= ARGV[1] then return 0 end
if KEYS[2] then
  -- A node that has lost its data learns the token again. The stored token never decreases.
  local last = string.match(redis.call('GET', KEYS[2]) or '', '^(%d+) %x+$')
  if tonumber(last or '0') < tonumber(ARGV[5]) then
    redis.call('SET', KEYS[2], ARGV[5] .. ' ' .. ARGV[1], 'PX', ARGV[6])
  end
end
if not held then redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[2] .. ARGV[4], 'PX', ARGV[3]) end
return tonumber(round or ARGV[2])
