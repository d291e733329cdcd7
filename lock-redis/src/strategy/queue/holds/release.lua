
-- Ends the hold of the claim, removes the claim from the queue, and serves the waiters that fit then. It may run any
-- number of times. A full server accepts it.
-- Returns {released, left}. `released` is 1 if it has ended the claim's hold, else 0. `left` says what is left to do:
--   0  Nothing.
--   1  The script has stopped after `LIMIT` waiters. The client runs it again.
--   2  The user may not send the message to the next waiter. That waiter is served when it asks again.

local token_channel, token -- The channel is that of `Token`'s waiters.
lock, fence, queue, alive, holds = unpack(KEYS)
value, entry, fence_ttl, publish, channels, pickup_ttl, token_channel, token = unpack(ARGV)
-- With only two keys, the lock and the holds, it does not look at the queue.
if not queue then holds = fence end

local held = redis.pcall('GET', lock)
if read_error(held) then return held end
-- If the grant was interrupted, treat the lock as held by another client.
if held and is_interrupted(fence, token) then held = true end
local latest = held == GROUP and redis.call('ZREVRANGE', holds, 0, 1) or {}
local released, now, remaining = 0, nil, nil
if held == value or (latest[1] == value and not latest[2]) then
  -- The lock is only reserved for the claim, or the claim has the last hold.
  redis.call('DEL', lock, holds)
  released, held = 1, false
elseif latest[1] then
  now = math.floor(clock() / 1000)
  released = is_live(now) and not is_forced() and 1 or 0
  redis.call('ZREM', holds, value)
  remaining = settle(now)
  held = remaining and held
else
  local refusal = replica_error(lock)
  if refusal then return refusal end
end

-- Serves the waiters. Returns the code `left` (nil means 0), and whether the lock is held afterwards.
local function serve()
  remove(entry)
  if not held then
    local next_holder, left = hand_over(nil, clock())
    return left, next_holder
  end
  if not remaining then return 0, true end
  local left, writer, channel = admit(now)
  -- If this was the latest hold, the group now expires earlier than a waiting writer expects. If that is soon, wake the
  -- writer, so that it learns the new time. The other holders may be dead, and would then never wake it.
  local ends_early = latest[1] == value and remaining < 2 * pickup_ttl
  if channel and ends_early then send(channel, writer .. ' 0 0') end
  return left, true
end

local left = 0
if queue and redis.call('EXISTS', queue) == 1 then
  -- `pcall`, so that the release succeeds even if the queue or the fence is unusable.
  local done, to_do, is_held = pcall(serve)
  if done then left, held = to_do or 0, is_held end
  if remaining then settle(now) end
end
if released == 1 and not held and publish ~= '' then
  -- The users of `Fair` need no permission for this channel. Since Redis 7.0 a script can test it without an entry in
  -- the ACL log.
  local is_known, is_allowed = pcall(redis.acl_check_cmd, publish, token_channel, '0')
  if is_allowed or not is_known then send(token_channel, '0') end
end
return {released, left}
