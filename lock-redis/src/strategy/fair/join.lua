
-- How a claim joins the queue. The scripts that acquire contain this text, and describe its arguments.

-- Restarts the ttl of a key, and never shortens it, because another waiter may count as alive for longer.
local function keep(key)
  redis.call('PEXPIRE', key, math.max(redis.call('PTTL', key), 2 * ARGV[8]))
end

-- Adds the claim to a set. The set may be new, so the claim leaves it again if the server refuses the ttl.
local function add(key, score)
  redis.call('ZADD', key, score, ARGV[2])
  local is_kept, refusal = pcall(keep, key)
  if is_kept then return end
  remove(ARGV[2])
  error(refusal, 0)
end

-- Joins the queue or stays in it, and returns the ticket. A full server refuses only to add a waiter.
local function join(time)
  local lives_until = text(math.floor(time / 1000) + ARGV[8])
  local ticket = redis.call('ZSCORE', KEYS[3], ARGV[2])
  if ticket and redis.call('ZSCORE', KEYS[4], ARGV[2]) then
    keep(KEYS[3])
    keep(KEYS[4])
    redis.call('ZADD', KEYS[4], lives_until, ARGV[2])
    return tonumber(ticket)
  end
  ticket = tonumber(ARGV[9])
  if ticket == 0 then
    local last = redis.call('ZREVRANGE', KEYS[3], 0, 0, 'WITHSCORES')
    ticket = math.max((last[2] or 0) + 1, time)
  end
  -- These two add nothing. If the server is full, or the user has no right to one of them, the script fails here and
  -- leaves no set without a ttl.
  redis.call('ZADD', KEYS[4], 'XX', lives_until, ARGV[2])
  keep(KEYS[4])
  add(KEYS[4], lives_until)
  add(KEYS[3], text(ticket))
  return ticket
end
