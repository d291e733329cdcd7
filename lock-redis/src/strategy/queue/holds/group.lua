
-- The group of a lock: the readers and permits that hold it together. The scripts for holds contain `queue.lua` and
-- this text. The value of their claim is `<claim>~<size>[:label]`, where the size 0 means a reader. The set `holds` has
-- the value of each claim. Its score is the hold's expiry time, in ms of the server's clock.

-- The value of a lock that a group holds. The set is valid only while the lock has this value.
local GROUP = '~shared'

local function is_live(now)
  return tonumber(redis.call('ZSCORE', holds, value) or 0) >= now
end

-- Whether a forced release has ended the claim's hold in this group. A late acquire request may have added it again.
-- The score of the mark is negative, so it counts as no hold, and stays until the group ends.
local function is_forced()
  return redis.call('ZSCORE', holds, '~forced:' .. value)
end

-- Whether the group has room for the claim with this value. A writer has no size, and never fits.
local function fits(hold, now)
  local size = tonumber(string.match(hold, '^%x+~(%d+)'))
  return size and (size == 0 or redis.call('ZCOUNT', holds, text(now), '+inf') < size)
end

-- Adds or extends a hold. It never shortens one, because the request may be an old one that arrives late.
local function prolong(hold, ends)
  redis.call('ZADD', holds, 'GT', text(ends), hold)
end

-- Extends the fence's ttl. It never shortens it, because another hold may need the fence for longer.
local function keep_fence()
  if redis.call('PTTL', fence) < tonumber(fence_ttl) then redis.call('PEXPIRE', fence, fence_ttl) end
end

-- Makes the lock end with its latest hold, and removes holds that have ended. Returns the remaining ms of the lock, or
-- nil if it is free now. A full server accepts this, because the first write needs no memory.
local function settle(now)
  local ends = tonumber(redis.call('ZREVRANGE', holds, 0, 0, 'WITHSCORES')[2] or 0)
  if ends < now then
    redis.call('DEL', lock, holds)
    return nil
  end
  redis.call('PEXPIRE', holds, text(ends - now + 1))
  redis.call('SET', lock, GROUP, 'PXAT', text(ends))
  local ended = redis.call('ZRANGEBYSCORE', holds, 0, '(' .. text(now), 'LIMIT', 0, LIMIT)
  if #ended > 0 then redis.call('ZREM', holds, unpack(ended)) end
  return ends - now
end

-- Moves waiters from the queue into the group, in their order and as long as they fit, and wakes them. Like a lock that
-- is handed over, such a hold is short until its waiter confirms it. `settle` must follow.
-- Returns a code for what is left to do: 0 (nothing), 1 (it has stopped after `LIMIT` waiters) or 2 (the user may not
-- send the message to the next waiter). If a writer is first now, it also returns the writer's claim and channel.
local function admit(now)
  remove_dead(now)
  for _ = 1, LIMIT do
    local first = redis.call('ZRANGE', queue, 0, 0)[1]
    if not first then return 0 end
    if first == entry or tonumber(redis.call('ZSCORE', alive, first) or 0) > now then
      local claim, rest, its_ttl, channel = parse(first)
      -- An entry of a later version cannot be parsed, and must not be overtaken.
      if not claim then return 0 end
      if first == entry then channel = false end
      local may_publish = channel and publish ~= ''
      if may_publish and is_closed(channel) then
        send(channel, '0')
      else
        if string.sub(rest, 1, 1) ~= '~' then return 0, claim, may_publish and channel end
        if not fits(claim .. rest, now) then return 0 end
        if channel and not (may_publish and send(channel, claim .. ' 0 0')) then return 2 end
        prolong(claim .. rest, now + math.min(its_ttl, pickup_ttl))
      end
    end
    remove(first)
  end
  return 1
end
