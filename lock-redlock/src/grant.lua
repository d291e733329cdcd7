-- The scripts that renew and release contain this text.

-- Whether the claim's vote of `round` can be part of the grant that was won in the round `won`, with `token` if there
-- is a fence. Two kinds of vote do not count, because they may have arrived after the grant had ended: the vote of a
-- lost round, and any vote on a node that has stored the token of a later grant.
local function is_of_grant(round, won, fence, token)
  local last = fence and string.match(redis.call('GET', fence) or '', '^(%d+) ')
  return tonumber(round) >= tonumber(won) and not (last and tonumber(last) > tonumber(token))
end

