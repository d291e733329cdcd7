
-- The group of a lock: the readers and permits that hold it together. The scripts for holds contain `queue.lua` and
-- this text. The value of their claim is `<claim>~<size>[:label]`, where the size 0 means a reader.
-- The last of the KEYS is the set of the holds: the value of each claim, with its last ms by the server's clock.

local HOLDS = KEYS[#KEYS]

-- The value of a lock that a group holds. The set counts only while the lock has it, so the holds end with it.
local GROUP = '~shared'

local function is_live(now)
  return tonumber(redis.call('ZSCORE', HOLDS, ARGV[1]) or 0) >= now
end

-- Whether a forced release has ended the claim's hold in this group. A late acquiring request may have added it again.
-- The score of the mark is negative, so it counts as no hold, and stays until the group ends.
local function is_forced()
  return redis.call('ZSCORE', HOLDS, '~forced:' .. ARGV[1])
end

-- Whether the live holds admit the claim with this value. A writer has no size.
local function fits(value, now)
  local size = tonumber(string.match(value, '^%x+~(%d+)'))
  return size and (size == 0 or redis.call('ZCOUNT', HOLDS, text(now), '+inf') < size)
end

-- Adds or extends a hold. It never shortens one, because the request may be an old one that arrives late.
local function prolong(value, ends)
  redis.call('ZADD', HOLDS, 'GT', text(ends), value)
end

-- Another hold may need the fence for longer.
local function keep_fence()
  if redis.call('PTTL', KEYS[2]) < tonumber(ARGV[3]) then redis.call('PEXPIRE', KEYS[2], ARGV[3]) end
end

-- Makes the lock end with its latest hold, and removes holds that have ended. Returns the remaining ms of the lock, or
-- nil if it is free now. A full server accepts this, because the first write needs no memory.
local function settle(now)
  local ends = tonumber(redis.call('ZREVRANGE', HOLDS, 0, 0, 'WITHSCORES')[2] or 0)
  if ends < now then
    redis.call('DEL', KEYS[1], HOLDS)
    return nil
  end
  redis.call('PEXPIRE', HOLDS, text(ends - now + 1))
  redis.call('SET', KEYS[1], GROUP, 'PXAT', text(ends))
  local ended = redis.call('ZRANGEBYSCORE', HOLDS, 0, '(' .. text(now), 'LIMIT', 0, LIMIT)
  if #ended > 0 then redis.call('ZREM', HOLDS, unpack(ended)) end
  return ends - now
end

-- Moves waiters from the queue into the group, in their order and as long as they fit, and wakes them. Like a lock that
-- is handed over, such a hold is short until its waiter confirms it. `settle` must follow.
-- Returns what is left to do, as `hand_over`. If a writer is first now, also returns its claim and its channel.
local function admit(now)
  remove_dead(now)
  for _ = 1, LIMIT do
    local first = redis.call('ZRANGE', KEYS[3], 0, 0)[1]
    if not first then return 0 end
    if first == ARGV[2] or tonumber(redis.call('ZSCORE', KEYS[4], first) or 0) > now then
      local wake_up, claim, client, ttl, rest = string.match(first, '^1:(%a+):(%x+):(%x+):(%d+)(.*)$')
      -- An entry of a later version is not understood, so nobody passes it.
      if not wake_up then return 0 end
      local channel = first ~= ARGV[2] and wake_up == 'push' and ARGV[5] .. client
      local may_publish = channel and ARGV[4] ~= ''
      if may_publish and is_closed(channel) then
        publish(channel, '0')
      else
        if string.sub(rest, 1, 1) ~= '~' then return 0, claim, may_publish and channel end
        if not fits(claim .. rest, now) then return 0 end
        if channel and not (may_publish and publish(channel, claim .. ' 0 0')) then return 2 end
        prolong(claim .. rest, now + math.min(ttl, ARGV[6]))
      end
    end
    remove(first)
  end
  return 1
end
