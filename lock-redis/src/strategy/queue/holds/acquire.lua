
-- In one step: starts a group or enters it, or finds that the claim is in it, or joins the queue. Every request also
-- admits the waiters that fit.
-- Returns {token} if the claim has a hold, and otherwise {0, remaining, ahead, ticket, left}:
--   remaining  While a group holds the lock, the ms until its earliest hold ends, or `BEHIND_WRITER` if a writer is the
--              first waiter. Otherwise the remaining ms of the lock, as in `queue/acquire.lua`.
--   ahead      The number of waiters ahead of the claim. This and `ticket` are 0 if the claim does not wait.
--   left       1 if the script has stopped after `LIMIT` waiters, or has found that all holds have ended. The client
--              then repeats it at once. Otherwise 0.

lock, fence, queue, alive, holds = unpack(KEYS)
value, entry, fence_ttl, publish, channels, pickup_ttl, ttl, life, last_ticket = unpack(ARGV)

-- After how many ms a claim behind a waiting writer asks again. A writer that is killed, or that runs version 0.1.0,
-- wakes nobody when it leaves the queue.
local BEHIND_WRITER = 1000

local time = clock()
local now = math.floor(time / 1000)
local held = redis.call('GET', lock)
local has_waiters = redis.call('EXISTS', queue) == 1

-- Returns the token of the group.
local function confirm(token)
  if token <= 0 then return mint(time) end
  keep_fence()
  return token
end

-- Makes the claim the first hold of a group.
local function start(token)
  redis.call('DEL', holds) -- A forced release may leave the set behind.
  prolong(value, now + ttl)
  local is_kept, refusal = pcall(function() redis.call('PEXPIRE', holds, ttl) end)
  if not is_kept then
    redis.call('DEL', holds)
    error(refusal, 0)
  end
  -- The lock is written last, so that an error at any step leaves no lock behind.
  redis.call('SET', lock, GROUP, 'PXAT', text(now + ttl))
  if has_waiters then
    pcall(admit, now)
    pcall(settle, now)
  end
  return {token}
end

-- Gives the claim its whole ttl in the group, if it has a hold, or if it fits and nobody waits.
local function enter()
  if is_live(now) then
    -- The claim was admitted, or the reply to its last request was lost. A full server accepts this removal, and then
    -- accepts the script's later writes too.
    remove(entry)
  elseif has_waiters or not fits(value, now) then
    return nil
  end
  local token = last_token(fence)
  prolong(value, now + ttl)
  if has_waiters then pcall(admit, now) end
  settle(now)
  return {confirm(token)}
end

if not held and not has_waiters then return start(mint(time)) end
if held == value then
  -- The lock was handed over to this claim, in the same way as to a writer.
  remove(entry)
  return start(confirm(last_token(fence)))
end

-- A group whose set was evicted may still have holders. It counts as a foreign holder until the lock expires.
local is_group = held == GROUP and redis.call('EXISTS', holds) == 1
local granted = is_group and enter()
if granted then return granted end

local ticket = last_ticket ~= '' and join(time)
local left, remaining = 0, nil
if is_group then
  local writer
  left, writer = admit(now)
  has_waiters = redis.call('EXISTS', queue) == 1
  granted = enter()
  if granted then return granted end
  if not settle(now) then left = 1 end
  local earliest = redis.call('ZRANGEBYSCORE', holds, text(now), '+inf', 'WITHSCORES', 'LIMIT', 0, 1)[2]
  remaining = writer and BEHIND_WRITER or (earliest or now) - now
elseif held then
  if ticket then remove_dead(now) end
else
  local first
  first, left = hand_over(ticket and entry, time)
  if first and first == entry then
    remove(first)
    return start(mint(time))
  end
  if not ticket and redis.call('EXISTS', queue) == 0 and not first then return start(mint(time)) end
end
local ahead = ticket and redis.call('ZRANK', queue, entry) or 0
remaining = remaining or redis.call('PTTL', lock)
return {0, remaining == 0 and 1 or remaining, ahead, ticket or 0, left == 1 and 1 or 0}
