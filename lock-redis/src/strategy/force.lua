-- Ends the grants that a forced release has read, and returns whether any of them still existed. From `first` on, the
-- ARGV are the value of the lock (`%XX` is a byte), the last token, and the holds of a group. Without the key `holds`,
-- or the permission to change it, this ends the whole group that has the token. On a replica, the second result is the
-- server's error.
local function end_seen(lock, fence, holds, first)
  -- The holds are not unpacked, because there may be more than `unpack` can return.
  local escaped, token = unpack(ARGV, first, first + 1)
  local value = string.gsub(escaped, '%%(%x%x)', function(hex) return string.char(tonumber(hex, 16)) end)
  -- GET fails for a key of another type, which is not a lock.
  local held = redis.call('GET', lock)
  -- A reader or a permit to which the lock was handed over may have started its group since.
  local is_group = held == '~shared' and string.find(value, '^%x*~')
  if (held ~= value and not is_group) or is_interrupted(fence, token) then return false, replica_error(lock) end
  -- This ZREM removes nothing. A full server accepts it, and then accepts the script's later writes too.
  if is_group and holds and redis.pcall('ZREM', holds, '') == 0 then
    local ended = {}
    for at = first + 2, #ARGV do
      if redis.call('ZREM', holds, ARGV[at]) == 1 then ended[#ended + 1] = ARGV[at] end
    end
    -- Holds that have joined since keep the lock until the latest one ends.
    local ends = tonumber(redis.call('ZRANGE', holds, -1, -1, 'WITHSCORES')[2] or 0)
    if ends > 0 then
      -- The group keeps its token, so each removed hold needs a mark to show that it was interrupted.
      for _, hold in ipairs(ended) do redis.call('ZADD', holds, -1, '~forced:' .. hold) end
      redis.call('SET', lock, held, 'PXAT', string.format('%.0f', ends))
      return #ended > 0
    end
  end
  redis.call('DEL', lock)
  return true
end

