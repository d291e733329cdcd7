-- Votes for a claim: takes the lock on this node if the lock is free or already belongs to the claim. KEYS: lock; with
-- fencing also the fence. ARGV: claim, round, ttl in ms, label with a colon before it (or empty), the channel of the
-- waiters, NUMSUB or SHARDNUMSUB.
-- Returns two items. For a vote: {1}, with fencing {1, last token, 1 if this claim minted it, seconds, microseconds};
-- and nil. For a refusal: {0, remaining ms of the holder (0: no ttl), number of clients that wait}, and the holder's
-- value.

-- The script runs every command that can fail before it writes the lock.
local held = redis.call('GET', KEYS[1])
local fence = KEYS[2] and (redis.call('GET', KEYS[2]) or '')
local time = KEYS[2] and redis.call('TIME')
local ttl = tonumber(ARGV[3])

if held then
  local claim, round = string.match(held, '^(%x+):(%d+)')
  -- If a later round of this claim has already voted here, this request is late. Its release may be late as well, so
  -- refuse.
  if claim ~= ARGV[1] or tonumber(round) > tonumber(ARGV[2]) then
    -- Without the right to PUBSUB, the reply is an error without a second item.
    local waiters = redis.pcall('PUBSUB', ARGV[6], ARGV[5])
    return {{0, math.max(redis.call('PTTL', KEYS[1]), 0), waiters[2] or 0}, held}
  end
  ttl = math.max(ttl, redis.call('PTTL', KEYS[1]))
end
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[2] .. ARGV[4], 'PX', string.format('%.0f', ttl))

if not fence then return {{1}, false} end
local last, minter = string.match(fence, '^(%d+) (%x+)$')
-- A claim keeps its token only while it keeps its vote.
local is_own = held and minter == ARGV[1]
return {{1, tonumber(last or '0'), is_own and 1 or 0, tonumber(time[1]), tonumber(time[2])}, false}
