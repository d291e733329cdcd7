
-- Ends the hold of the claim, removes the claim from the queue, and serves the waiters that fit then. It may run any
-- number of times. A full server accepts it.
-- With only two KEYS, the lock and the holds, it does not look at the queue.
-- ARGV also: 7 the channel of `Token`'s waiters; 8 the token. The result is that of `fair/release.lua`.

local held = redis.pcall('GET', KEYS[1])
if type(held) == 'table' and not string.find(held.err, 'WRONGTYPE') then return held end
-- For an interrupted grant, the lock has a foreign holder.
if held and is_interrupted(KEYS[2], ARGV[8]) then held = true end
local latest = held == GROUP and redis.call('ZREVRANGE', HOLDS, 0, 1) or {}
local released, now, remaining = 0, nil, nil
if held == ARGV[1] or (latest[1] == ARGV[1] and not latest[2]) then
  -- The lock was only handed over to the claim, or ends with its hold.
  redis.call('DEL', KEYS[1], HOLDS)
  released, held = 1, false
elseif latest[1] then
  now = math.floor(clock() / 1000)
  released = is_live(now) and not is_forced() and 1 or 0
  redis.call('ZREM', HOLDS, ARGV[1])
  remaining = settle(now)
  held = remaining and held
else
  -- A replica, which may lag, refuses this write without effect.
  local answer = redis.pcall('PEXPIRE', KEYS[1], 'never')
  if string.find(answer.err, 'READONLY') then return answer end
end

-- Returns what is left to do, and whether the lock is held then.
local function serve()
  remove(ARGV[2])
  if not held then
    local next_holder, left = hand_over(nil, clock())
    return left, next_holder
  end
  if not remaining then return 0, true end
  local left, writer, channel = admit(now)
  -- The writer sleeps until the former end of the group or its heartbeat, and the other holders may be dead.
  local ends_early = latest[1] == ARGV[1] and remaining < 2 * ARGV[6]
  if channel and ends_early then publish(channel, writer .. ' 0 0') end
  return left, true
end

local left = 0
if #KEYS > 2 and redis.call('EXISTS', KEYS[3]) == 1 then
  -- The hold stays released if the queue or the fence is not what it should be.
  local done, to_do, is_held = pcall(serve)
  if done then left, held = to_do or 0, is_held end
  if remaining then settle(now) end
end
if released == 1 and not held and ARGV[4] ~= '' then
  -- The users of `Fair` need no right to this channel. Since Redis 7.0 a script can test it without an entry in the
  -- ACL log.
  local is_known, is_allowed = pcall(redis.acl_check_cmd, ARGV[4], ARGV[7], '0')
  if is_allowed or not is_known then publish(ARGV[7], '0') end
end
return {released, left}
