
-- How a claim joins the queue. The scripts that acquire contain this text, and set these names.
local life -- How long a waiter counts as alive after a request, in ms.
local last_ticket -- The claim's ticket. It is 0 for a new waiter, and empty if the claim does not wait.

-- Restarts the ttl of a key, and never shortens it, because another waiter may count as alive for longer.
local function keep(key)
  redis.call('PEXPIRE', key, math.max(redis.call('PTTL', key), 2 * life))
end

-- Adds the claim to a set. If the server refuses the ttl, removes the claim again, so that no new set stays for ever.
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
  -- These two commands only test the server. If it is full, or the user may not run one of them, the script fails here,
  -- before it creates a set without a ttl.
  redis.call('ZADD', alive, 'XX', lives_until, entry)
  keep(alive)
  add(alive, lives_until)
  add(queue, text(ticket))
  return ticket
end
