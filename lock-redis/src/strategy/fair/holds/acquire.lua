
-- In one step: starts a group or enters it, or finds that the claim is in it, or joins the queue. Every request also
-- admits the waiters that fit. The arguments and the result are those of `fair/acquire.lua`.

-- After how many ms a claim behind a writer asks again. A writer wakes nobody if it is killed, or of release 0.1.0.
local BEHIND_WRITER = 1000

local time = clock()
local now = math.floor(time / 1000)
local held = redis.call('GET', KEYS[1])
local has_waiters = redis.call('EXISTS', KEYS[3]) == 1

-- Returns the token of the group.
local function confirm(token)
  if token <= 0 then return mint(time) end
  keep_fence()
  return token
end

-- Makes the claim the first hold of a group.
local function start(token)
  redis.call('DEL', HOLDS) -- A forced release may leave the set behind.
  prolong(ARGV[1], now + ARGV[7])
  local is_kept, refusal = pcall(function() redis.call('PEXPIRE', HOLDS, ARGV[7]) end)
  if not is_kept then
    redis.call('DEL', HOLDS)
    error(refusal, 0)
  end
  -- The lock is written last, so that an error at any step leaves no lock behind.
  redis.call('SET', KEYS[1], GROUP, 'PXAT', text(now + ARGV[7]))
  if has_waiters then
    pcall(admit, now)
    pcall(settle, now)
  end
  return {token}
end

-- Gives the claim its whole ttl in the group, if it has a hold, or if it fits and nobody waits.
local function enter()
  if is_live(now) then
    -- The claim was admitted, or the reply to its last request was lost.
    -- After this write a full server accepts the others.
    remove(ARGV[2])
  elseif has_waiters or not fits(ARGV[1], now) then
    return nil
  end
  local token = last_token()
  prolong(ARGV[1], now + ARGV[7])
  if has_waiters then pcall(admit, now) end
  settle(now)
  return {confirm(token)}
end

if not held and not has_waiters then return start(mint(time)) end
if held == ARGV[1] then
  -- The lock was handed over to this claim, in the same way as to a writer.
  remove(ARGV[2])
  return start(confirm(last_token()))
end

-- A group whose set was evicted may still have holders. It counts as a foreign holder until the lock expires.
local is_group = held == GROUP and redis.call('EXISTS', HOLDS) == 1
local granted = is_group and enter()
if granted then return granted end

local ticket = ARGV[9] ~= '' and join(time)
local left, remaining = 0, nil
if is_group then
  local writer
  left, writer = admit(now)
  has_waiters = redis.call('EXISTS', KEYS[3]) == 1
  granted = enter()
  if granted then return granted end
  if not settle(now) then left = 1 end
  local earliest = redis.call('ZRANGEBYSCORE', HOLDS, text(now), '+inf', 'WITHSCORES', 'LIMIT', 0, 1)[2]
  remaining = writer and BEHIND_WRITER or (earliest or now) - now
elseif held then
  if ticket then remove_dead(now) end
else
  local first
  first, left = hand_over(ticket and ARGV[2], time)
  if first and first == ARGV[2] then
    remove(first)
    return start(mint(time))
  end
  if not ticket and redis.call('EXISTS', KEYS[3]) == 0 and not first then return start(mint(time)) end
end
local ahead = ticket and redis.call('ZRANK', KEYS[3], ARGV[2]) or 0
remaining = remaining or redis.call('PTTL', KEYS[1])
return {0, remaining == 0 and 1 or remaining, ahead, ticket or 0, left == 1 and 1 or 0}
