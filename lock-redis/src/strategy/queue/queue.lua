-- The queue of a fair lock. `acquire`, `release`, `force_release` and the scripts for holds contain this text. Each of
-- them sets these names from its KEYS and ARGV.
local lock, fence
local queue -- Each waiter with its ticket.
local alive -- Each waiter with its expiry time, in ms of the server's clock.
local holds -- See `holds/group.lua`.
local value, entry -- The claim's value in the lock, and its entry in the queue.
local publish -- PUBLISH or SPUBLISH; empty if the user may not publish.
local channels -- The beginning of the waiters' channels.
local ttl, fence_ttl, pickup_ttl -- In ms. `pickup_ttl` is how long a lock stays reserved for a waiter.

-- How many dead waiters one script removes, and how many others it tries to reach.
local LIMIT = 32

local function mint(time)
  return next_token(fence, fence_ttl, last_token(fence), time)
end

local function remove(waiter)
  redis.call('ZREM', queue, waiter)
  redis.call('ZREM', alive, waiter)
end

local function remove_dead(now)
  local dead = redis.call('ZRANGEBYSCORE', alive, '-inf', now, 'LIMIT', 0, LIMIT)
  if #dead > 0 then
    redis.call('ZREM', queue, unpack(dead))
    redis.call('ZREM', alive, unpack(dead))
  end
end

-- Returns the number of receivers, or nil if the server refuses the message.
local function send(channel, message)
  return tonumber(redis.pcall(publish, channel, message))
end

-- Whether the channel has no subscriber on this server. A wrong answer affects only the order, and not exclusion.
local function is_closed(channel)
  local count = publish == 'SPUBLISH' and 'SHARDNUMSUB' or 'NUMSUB'
  -- PUBSUB is an optional permission. Since Redis 7.0 a script can test it without an entry in the ACL log.
  local is_known, is_allowed = pcall(redis.acl_check_cmd, 'PUBSUB', count)
  local subscribers = (is_allowed or not is_known) and redis.pcall('PUBSUB', count, channel)[2]
  if subscribers then return subscribers == 0 end
  -- Otherwise count the receivers of a message that wakes nobody. They include the subscribers of patterns, so compare
  -- with the count for an unused channel.
  local receivers = send(channel, '0 0 0')
  return receivers and receivers == send(channel .. '-', '0 0 0')
end

-- Reads an entry of the queue. Returns its claim, the rest of its value, its ttl, and its channel unless it polls.
-- Returns nil for an entry of a later version.
local function parse(waiter)
  local wake_up, claim, client, its_ttl, rest = string.match(waiter, '^1:(%a+):(%x+):(%x+):(%d+)(.*)$')
  return claim, rest, its_ttl, wake_up == 'push' and channels .. client
end

-- Reserves the free lock for a waiter, and then wakes it if it has a channel. Returns false if the server refuses the
-- message. The lock is then free again, because the waiter would not ask for it in time.
local function reserve(claim, label, its_ttl, channel, time)
  mint(time)
  redis.call('SET', lock, claim .. label, 'PX', math.min(its_ttl, pickup_ttl))
  -- A waiter of 0.1.0 reads a token and a ttl after the claim, and relies on them. The zeros make it ask the server.
  if not channel or send(channel, claim .. ' 0 0') then return true end
  redis.call('DEL', lock)
  return false
end

-- Hands the free lock over to the first waiter that can be reached, and removes those before it. They join again with
-- their tickets if they are alive. Returns that waiter's entry. If it is `me`, the caller must take the lock itself.
-- If no waiter gets the lock, returns nil and a code for what is left to do: 0 (nothing), 1 (it has stopped after
-- `LIMIT` waiters) or 2 (the user may not send the message to the next waiter).
local function hand_over(me, time)
  local now = math.floor(time / 1000)
  remove_dead(now)
  for _ = 1, LIMIT do
    local first = redis.call('ZRANGE', queue, 0, 0)[1]
    if not first then return nil, 0 end
    if first == me then return me end
    if tonumber(redis.call('ZSCORE', alive, first) or 0) > now then
      local claim, label, its_ttl, channel = parse(first)
      -- An entry of a later version cannot be parsed. Its client takes the lock with its next request.
      if not claim then return nil, 0 end
      if channel and publish == '' then return nil, 2 end
      if channel and is_closed(channel) then
        -- The client may be subscribed at a former master, which forwards messages. This makes its waiters ask again.
        send(channel, '0')
      else
        if not reserve(claim, label, its_ttl, channel, time) then return nil, 2 end
        remove(first)
        return first
      end
    end
    remove(first)
  end
  return nil, 1
end
