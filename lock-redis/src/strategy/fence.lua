-- The scripts that renew or end a grant contain this text.

-- Whether the lock has been granted again since the grant with this token (empty: it has none). The claim alone does
-- not show that, because a late copy of its acquiring request may have taken the free lock. A fence that is evicted or
-- unreadable proves nothing.
local function is_interrupted(fence, token)
  local last = tonumber(token) and tonumber(redis.pcall('GET', fence))
  return last and last ~= tonumber(token)
end

