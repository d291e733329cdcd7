
-- How a claim joins the queue. The scripts that acquire contain this text, and set these names.
local life -- How long a waiter counts as alive after a request, in ms.
local last_ticket -- That of the claim. It is 0 for a new waiter, and empty if the claim does not wait.

-- Restarts the ttl of a key, and never shortens it, because another waiter may count as alive for longer.
local function keep(key)
  redis.call('PEXPIRE', key, math.max(redis.call('PTTL', key), 2 * life))
end

-- Adds the claim to a set. The set may be new, so the claim leaves it again if the server refuses the ttl.
local function add(key, score)
  redis.call('ZADD', key, score, entry)
  local is_kept, refusal = pcall(keep, key)
  if is_kept then return end
  remove(entry)
  error(refusal, 0)
end

-- Joins the queue or stays in it, and returns the ticket. A full server refuses only to add a waiter.
local function join(time)
  local lives_until = text(math.floor(time / 1000) + life)
  local ticket = redis.call('ZSCORE', queue, entry)
  if ticket and redis.call('ZSCORE', alive, entry) then
    keep(queue)
    keep(alive)
    redis.call('ZADD', alive, lives_until, entry)
    return tonumber(ticket)
  end
  ticket = tonumber(last_ticket)
  if ticket == 0 then
    local last = redis.call('ZREVRANGE', queue, 0, 0, 'WITHSCORES')
    ticket = math.max((last[2] or 0) + 1, time)
  end
  -- These two add nothing. If the server is full, or the user has no right to one of them, the script fails here and
  -- leaves no set without a ttl.
  redis.call('ZADD', alive, 'XX', lives_until, entry)
  keep(alive)
  add(alive, lives_until)
  add(queue, text(ticket))
  return ticket
end
