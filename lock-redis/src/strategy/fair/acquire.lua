
-- In one step: acquires the lock, or finds that the claim already has it, or joins the queue. A waiter repeats this
-- request to show that it is alive.
-- ARGV also: 7 ttl in ms; 8 how long a waiter counts as alive after a request, in ms; 9 the ticket of the claim (0: a new
-- one; empty: it does not wait).
-- Returns the fencing token. Or zero, the remaining ms of the lock (negative: none), how many waiters are ahead, the
-- ticket, and 1 if the request must be repeated at once.

local function take(time)
  local token = mint(time)
  -- The lock is written last, so that an error at any step leaves no lock behind.
  redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[7])
  return {token}
end

-- For each lock:
local held = redis.call('GET', KEYS[1])
if held == ARGV[1] then
  -- The lock was handed over to this claim, or the reply to its last request was lost.
  remove(ARGV[2])
  redis.call('PEXPIRE', KEYS[2], ARGV[3])
  local token = last_token()
  if token <= 0 then token = mint(clock()) end
  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[7]) then redis.call('PEXPIRE', KEYS[1], ARGV[7]) end
  return {token}
end

local time = clock()
if not held and redis.call('EXISTS', KEYS[3]) == 0 then return take(time) end
local ticket = ARGV[9] ~= '' and join(time)
local left = 0
if held then
  -- While the lock is held for long, waiters come and die.
  if ticket then remove_dead(math.floor(time / 1000)) end
else
  local first
  first, left = hand_over(ticket and ARGV[2], time)
  if first and first == ARGV[2] then
    remove(first)
    return take(time)
  end
  if not ticket and redis.call('EXISTS', KEYS[3]) == 0 and not first then return take(time) end
end
local ahead = ticket and redis.call('ZRANK', KEYS[3], ARGV[2]) or 0
local remaining = redis.call('PTTL', KEYS[1])
-- In its last millisecond the lock has zero, which would look like a lock without an end.
if remaining == 0 then remaining = 1 end
return {0, remaining, ahead, ticket or 0, left == 1 and 1 or 0}
