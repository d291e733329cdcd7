-- In one step: acquires the lock, or finds it held by the same claim, and creates the fencing token.
-- KEYS: lock, fence. ARGV: value of the claim, ttl in ms, ttl of the fence in ms.
-- Returns the fencing token. If another claim holds the lock, returns minus its remaining ms (0: it has no ttl).

-- The server's clock in microseconds, as a number and as text. A batch needs each only once.
local now, now_text

-- For each lock:
local held = redis.call('GET', KEYS[1])
local remaining = held and redis.call('PTTL', KEYS[1])
if held and held ~= ARGV[1] then
  if remaining < 0 then return 0 end
  return -math.max(remaining, 1)
end

local token = tonumber(redis.call('GET', KEYS[2]) or 0) or 0
if held and token > 0 then
  -- The claim already holds the lock, because the reply to its first request was lost. It keeps its token.
  redis.call('PEXPIRE', KEYS[2], ARGV[3])
else
  -- The token is the greater of the server's clock and the last token plus one. It is written once, so an error never
  -- leaves a lower one. `redis.call` writes whole numbers with all their digits.
  if not now then
    local time = redis.call('TIME')
    now_text = time[1] .. string.sub('00000' .. time[2], -6)
    now = tonumber(now_text)
  end
  token = math.max(token + 1, now)
  redis.call('SET', KEYS[2], token == now and now_text or token, 'PX', ARGV[3])
end

if not held then
  -- The lock is written last, so that an error at any step leaves no lock behind.
  redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
elseif remaining < tonumber(ARGV[2]) then
  redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
return token
