-- The queue of a fair lock. `acquire`, `release`, `force_release` and the scripts for holds contain this text.
-- KEYS: lock; fence; queue (each waiter with its ticket); alive (each waiter with the end of its life, in ms of the
-- server's clock). ARGV: value of the claim; its entry in the queue; ttl of the fence in ms; PUBLISH or SPUBLISH (empty:
-- the user may not publish); beginning of the waiters' channels; ttl in ms of a lock that is handed over.

-- How many dead waiters one script removes, and how many others it tries to reach.
local LIMIT = 32

-- The server's clock in microseconds.
local function clock()
  local time = redis.call('TIME')
  return time[1] * 1000000 + time[2]
end

-- Lua's own number format would round a token to 14 digits.
local function text(number)
  return string.format('%.0f', number)
end

local function last_token()
  return tonumber(redis.call('GET', KEYS[2]) or 0) or 0
end

-- Creates the next fencing token: the greater of the server's clock and the last token plus one.
local function mint(time)
  local token = math.max(last_token() + 1, time)
  redis.call('SET', KEYS[2], text(token), 'PX', ARGV[3])
  return token
end

local function remove(entry)
  redis.call('ZREM', KEYS[3], entry)
  redis.call('ZREM', KEYS[4], entry)
end

local function remove_dead(now)
  local dead = redis.call('ZRANGEBYSCORE', KEYS[4], '-inf', now, 'LIMIT', 0, LIMIT)
  if #dead > 0 then
    redis.call('ZREM', KEYS[3], unpack(dead))
    redis.call('ZREM', KEYS[4], unpack(dead))
  end
end

-- Returns the number of receivers, or nil if the server refuses the message.
local function publish(channel, message)
  return tonumber(redis.pcall(ARGV[4], channel, message))
end

-- Whether the server shows that no client is subscribed to the channel here. This decides only whose turn it is.
local function is_closed(channel)
  local count = ARGV[4] == 'SPUBLISH' and 'SHARDNUMSUB' or 'NUMSUB'
  -- PUBSUB is an optional right. Since Redis 7.0 a script can test it without an entry in the ACL log.
  local is_known, is_allowed = pcall(redis.acl_check_cmd, 'PUBSUB', count)
  local subscribers = (is_allowed or not is_known) and redis.pcall('PUBSUB', count, channel)[2]
  if subscribers then return subscribers == 0 end
  -- The receivers of a message include the subscribers of patterns, which also receive it on an unused channel. This
  -- message names no claim, so it wakes nobody.
  local receivers = publish(channel, '0 0 0')
  return receivers and receivers == publish(channel .. '-', '0 0 0')
end

-- Keeps the free lock for a waiter, and then wakes it if it has a channel. Returns false if the server refuses the
-- message. The lock is then free again, because the waiter would not ask for it in time.
local function reserve(claim, label, ttl, channel, time)
  mint(time)
  redis.call('SET', KEYS[1], claim .. label, 'PX', math.min(ttl, ARGV[6]))
  -- A waiter of 0.1.0 reads a token and a ttl after the claim, and relies on them. The zeros make it ask the server.
  if not channel or publish(channel, claim .. ' 0 0') then return true end
  redis.call('DEL', KEYS[1])
  return false
end

-- Hands the free lock over to the first waiter that can be reached, and removes those before it. They join again with
-- their tickets if they are alive. If the first waiter is `me`, it is only returned. Returns the waiter's entry, or nil
-- and what is left to do: 0 (nothing), 1 (there are more waiters) or 2 (the server refuses the message).
local function hand_over(me, time)
  local now = math.floor(time / 1000)
  remove_dead(now)
  for _ = 1, LIMIT do
    local first = redis.call('ZRANGE', KEYS[3], 0, 0)[1]
    if not first then return nil, 0 end
    if first == me then return me end
    if tonumber(redis.call('ZSCORE', KEYS[4], first) or 0) > now then
      local wake_up, claim, client, ttl, label = string.match(first, '^1:(%a+):(%x+):(%x+):(%d+)(.*)$')
      -- An entry of a later version is not understood. Its client gets the lock when it asks next.
      if not wake_up then return nil, 0 end
      local channel = wake_up == 'push' and ARGV[5] .. client
      if channel and ARGV[4] == '' then return nil, 2 end
      if channel and is_closed(channel) then
        -- The client may be subscribed at a former master, which forwards messages. This one makes its waiters ask again.
        publish(channel, '0')
      else
        if not reserve(claim, label, ttl, channel, time) then return nil, 2 end
        remove(first)
        return first
      end
    end
    remove(first)
  end
  return nil, 1
end
