
-- Releases the lock if the claim holds it, removes the claim from the queue, and hands a free lock over. It may run any
-- number of times, because anybody may hand over a free lock. A full server accepts it.
-- Returns {released, left}. `released` is 1 if it has released the lock, else 0. `left` says what is left to do:
--   0  Nothing.
--   1  The script has stopped after `LIMIT` waiters. The client runs it again.
--   2  The user may not send the message to the next waiter. That waiter gets the lock when it asks again.
--   3  The claim has left the queue while a group holds the lock. The client runs `holds/release.lua`, which admits the
--      waiters that fit now.

-- The next line is code: a batch runs the text above it once, and the text below it for each lock.
-- For each lock:
local token
lock, fence, queue, alive = unpack(KEYS)
value, entry, fence_ttl, publish, channels, pickup_ttl, token = unpack(ARGV)

local held = redis.pcall('GET', lock)
local released = held == value and not is_interrupted(fence, token) and 1 or 0
if released == 1 then
  -- No later step may fail, because a repeated request would answer that the lock was not held.
  redis.call('DEL', lock)
  if redis.pcall('EXISTS', queue) == 0 then return {1, 0} end
elseif read_error(held) then
  return held
end
-- The claim is in the queue if a late copy of an acquire request has put it there. A replica, which may lag, refuses
-- this write.
local removed = redis.pcall('ZREM', queue, entry)
if type(removed) == 'table' and string.find(removed.err, 'READONLY') then return removed end
redis.pcall('ZREM', alive, entry)
if released == 0 and held then return {0, held == '~shared' and removed == 1 and 3 or 0} end
-- `pcall`, so that the release succeeds even if the queue or the fence is unusable.
local done, _, left = pcall(function() return hand_over(nil, clock()) end)
return {released, done and left or 0}
