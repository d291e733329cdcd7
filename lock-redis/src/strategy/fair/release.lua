
-- Releases the lock if the claim holds it, removes the claim from the queue, and hands a free lock over. It may run any
-- number of times, because anybody may hand over a free lock. A full server accepts it.
-- ARGV also: 7 the token.
-- Returns two numbers: 1 if the lock was released, else 0; and what is left to do, as `hand_over`, or 3 if the claim
-- has waited for a group, which may now admit the waiters behind it.

-- For each lock:
local held = redis.pcall('GET', KEYS[1])
local released = held == ARGV[1] and not is_interrupted(KEYS[2], ARGV[7]) and 1 or 0
if released == 1 then
  -- Nothing fails after this, because a repetition could not tell that the lock was released.
  redis.call('DEL', KEYS[1])
  if redis.pcall('EXISTS', KEYS[3]) == 0 then return {1, 0} end
elseif type(held) == 'table' and not string.find(held.err, 'WRONGTYPE') then
  return held
end
-- The claim is in the queue if a late copy of an acquiring request has put it there. A replica, which may lag, refuses
-- this write.
local removed = redis.pcall('ZREM', KEYS[3], ARGV[2])
if type(removed) == 'table' and string.find(removed.err, 'READONLY') then return removed end
redis.pcall('ZREM', KEYS[4], ARGV[2])
if released == 0 and held then return {0, held == '~shared' and removed == 1 and 3 or 0} end
-- The lock stays released if the queue or the fence is not what it should be.
local done, _, left = pcall(function() return hand_over(nil, clock()) end)
return {released, done and left or 0}
