-- Replaces all keys. ARGV: the keys, as `read.lua` returns them.

for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('DEL', key) end
for ends, line in string.gmatch(ARGV[1], '(%S+)([^\n]+)') do
  local words = {}
  for word in string.gmatch(line, '\t([^\t]*)') do words[#words + 1] = word end
  redis.call(unpack(words))
  if ends ~= '-1' then redis.call('PEXPIREAT', words[2], ends) end
end
