-- Marks this server as one node of a client, unless another node of that client has marked it. Returns the number of
-- the node that has the server.

local mark = unpack(KEYS)
local node, ttl = unpack(ARGV)

local marked = redis.call('GET', mark) or node
if marked == node then redis.call('SET', mark, node, 'PX', ttl) end
return tonumber(marked)
