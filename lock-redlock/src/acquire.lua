-- Votes for a claim: takes the lock on this node if the lock is free or already belongs to the claim.
-- Returns two items. For a vote: {1}, with fencing {1, last token, seconds, microseconds}; and nil. For a refusal:
-- {0, remaining ms of the holder (0: no ttl), number of clients that wait}, and the holder's value.

local lock, fence = unpack(KEYS) -- The fence comes only with fencing.
-- The label has a colon before it, or is empty. `count` is NUMSUB or SHARDNUMSUB, for the channel of the waiters.
local claim, round, ttl, label, channel, count = unpack(ARGV)
ttl = tonumber(ttl)

-- The script runs every command that can fail before it writes the lock.
local held = redis.call('GET', lock)
local stored = fence and (redis.call('GET', fence) or '')
local time = fence and redis.call('TIME')

if held then
  local holder, voted = string.match(held, '^(%x+):(%d+)')
  -- If a later round of this claim has already voted here, this request is late. Its release may be late as well, so
  -- refuse.
  if holder ~= claim or tonumber(voted) > tonumber(round) then
    -- Without permission for PUBSUB, the reply is an error without a second item.
    local waiters = redis.pcall('PUBSUB', count, channel)
    return {{0, math.max(redis.call('PTTL', lock), 0), waiters[2] or 0}, held}
  end
  ttl = math.max(ttl, redis.call('PTTL', lock))
end
redis.call('SET', lock, claim .. ':' .. round .. label, 'PX', string.format('%.0f', ttl))

if not fence then return {{1}, false} end
local last = string.match(stored, '^(%d+) %x+$')
return {{1, tonumber(last or '0'), tonumber(time[1]), tonumber(time[2])}, false}
