-- The scripts that renew or end a grant contain this text.

-- Whether the lock has been granted again since the grant with this token. The claim's value does not show that,
-- because a late copy of its acquire request may have taken the free lock again. The result is false if the token is
-- empty, or if the fence is evicted or unreadable.
local function is_interrupted(fence, token)
  local last = tonumber(token) and tonumber(redis.pcall('GET', fence))
  return last and last ~= tonumber(token)
end

