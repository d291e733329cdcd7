
-- In one step: acquires the lock, or finds that the claim already has it, or joins the queue. A waiter repeats this
-- request to show that it is alive.
-- Returns {token} if the claim has the lock, and otherwise {0, remaining, ahead, ticket, left}:
--   remaining  The remaining ms of the lock. It is negative if the lock is free or has no ttl.
--   ahead      The number of waiters ahead of the claim. This and `ticket` are 0 if the claim does not wait.
--   left       1 if the script has stopped after `LIMIT` waiters, so the client repeats it at once. Otherwise 0.

local function take(time)
  local token = mint(time)
  -- The lock is written last, so that an error at any step leaves no lock behind.
  redis.call('SET', lock, value, 'PX', ttl)
  return {token}
end

-- The next line is code: a batch runs the text above it once, and the text below it for each lock.
-- For each lock:
lock, fence, queue, alive = unpack(KEYS)
value, entry, fence_ttl, publish, channels, pickup_ttl, ttl, life, last_ticket = unpack(ARGV)

local held = redis.call('GET', lock)
if held == value then
  -- The lock was handed over to this claim, or the reply to its last request was lost.
  remove(entry)
  redis.call('PEXPIRE', fence, fence_ttl)
  local token = last_token(fence)
  if token <= 0 then token = mint(clock()) end
  if redis.call('PTTL', lock) < tonumber(ttl) then redis.call('PEXPIRE', lock, ttl) end
  return {token}
end

local time = clock()
if not held and redis.call('EXISTS', queue) == 0 then return take(time) end
local ticket = last_ticket ~= '' and join(time)
local left = 0
if held then
  -- Without this, dead waiters would pile up while the lock is held for a long time.
  if ticket then remove_dead(math.floor(time / 1000)) end
else
  local first
  first, left = hand_over(ticket and entry, time)
  if first and first == entry then
    remove(first)
    return take(time)
  end
  if not ticket and redis.call('EXISTS', queue) == 0 and not first then return take(time) end
end
local ahead = ticket and redis.call('ZRANK', queue, entry) or 0
local remaining = redis.call('PTTL', lock)
-- PTTL is zero in the lock's last millisecond, but the client reads zero as "no ttl".
if remaining == 0 then remaining = 1 end
return {0, remaining, ahead, ticket or 0, left == 1 and 1 or 0}
