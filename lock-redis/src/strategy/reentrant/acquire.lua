-- Redisson's acquire: a hash with a field for the owner, whose value counts the holds. An additional field for each
-- claim makes the request idempotent: a claim counts only if it has no field yet.
-- KEYS: lock, fence. ARGV: owner, claim, label of the claim, ttl in ms, ttl of the fence in ms.
-- Returns the fencing token. If another owner holds the lock, returns minus its remaining ms (0: it has no ttl).

-- As in the script of `Token`.
local now, now_text
local function mint()
  local last = tonumber(redis.call('GET', KEYS[2]) or 0) or 0
  if not now then
    local time = redis.call('TIME')
    now_text = time[1] .. string.sub('00000' .. time[2], -6)
    now = tonumber(now_text)
  end
  local token = math.max(last + 1, now)
  redis.call('SET', KEYS[2], token == now and now_text or token, 'PX', ARGV[5])
  return token
end

-- For each lock:
local remaining = redis.call('PTTL', KEYS[1])
if remaining == -2 then
  -- The lock is free.
  local token = mint()
  -- This has no effect, but fails if the user has no right to PEXPIRE. The lock would then stay for ever.
  redis.call('PEXPIRE', KEYS[1], ARGV[4])
  redis.call('HSET', KEYS[1], ARGV[1], 1, ARGV[2], ARGV[3])
  local answer = redis.pcall('PEXPIRE', KEYS[1], ARGV[4])
  if answer == 1 then return token end
  redis.call('DEL', KEYS[1])
  return answer
end

local hold = redis.call('HMGET', KEYS[1], ARGV[1], ARGV[2])
if not hold[1] then
  if remaining < 0 then return 0 end
  return -math.max(remaining, 1)
end

local token = tonumber(redis.call('GET', KEYS[2]) or 0) or 0
if token == 0 then
  token = mint()
else
  -- The fence outlives the longest lease.
  redis.call('PEXPIRE', KEYS[2], math.max(tonumber(ARGV[5]), redis.call('PTTL', KEYS[2])))
end
-- Another hold of this owner may have a longer lease.
if remaining < tonumber(ARGV[4]) then redis.call('PEXPIRE', KEYS[1], ARGV[4]) end
if not hold[2] then redis.call('HSET', KEYS[1], ARGV[1], hold[1] + 1, ARGV[2], ARGV[3]) end
return token
