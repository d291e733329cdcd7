-- Returns a line for each key: its last ms and the command that writes it, with tabs between the words.

local lines = {}
for at, key in ipairs(redis.call('KEYS', '*')) do
  local kind, command, words = redis.call('TYPE', key).ok
  if kind == 'string' then
    command, words = 'SET', {redis.call('GET', key)}
  elseif kind == 'hash' then
    command, words = 'HSET', redis.call('HGETALL', key)
  else
    command, words = 'ZADD', redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')
    for at = 1, #words, 2 do words[at], words[at + 1] = string.format('%.0f', words[at + 1]), words[at] end
  end
  lines[at] = table.concat({string.format('%.0f', redis.call('PEXPIRETIME', key)), command, key, unpack(words)}, '\t')
end
return table.concat(lines, '\n')
