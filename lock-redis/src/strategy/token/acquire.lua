-- The textbook acquires with one command:
--
--     SET lock value NX PX ttl
--
-- No other command runs during a script, so GET and then SET is the same as NX. The GET also tells whose lock it is.
-- Returns the fencing token. If another claim holds the lock, returns minus its remaining ms (0: it has no ttl).
-- All ttls are in ms, and a number such as S04 is a fault in docs/faults.md.

-- The next line is code: a batch runs the text above it once, and the text below it for each lock.
-- For each lock:
local lock, fence = unpack(KEYS)
local value, ttl, fence_ttl = unpack(ARGV)

local held = redis.call('GET', lock)
local remaining = held and redis.call('PTTL', lock)
if held and held ~= value then
  -- Added: the remaining time, because no message wakes a waiter when a crashed holder's lock ends (S52).
  if remaining < 0 then return 0 end
  return -math.max(remaining, 1)
end

-- Added: a fencing token, with which a resource refuses the write of a paused holder (S07+f).
local token = last_token(fence)
if held and token > 0 then
  -- Added: a claim whose reply was lost finds its own lock, and keeps its token. NX would lock it out (S04).
  redis.call('PEXPIRE', fence, fence_ttl)
else
  -- `next_token` is in `mint.lua`. The locks of a batch share one reading of the clock.
  token = next_token(fence, fence_ttl, token, reading or clock())
end

if not held then
  -- The key and its ttl are one write, so a crash leaves no lock without a ttl (S01). It is the last write, so an error
  -- leaves no lock at all.
  redis.call('SET', lock, value, 'PX', ttl)
elseif remaining < tonumber(ttl) then
  redis.call('PEXPIRE', lock, ttl)
end
return token
