-- Marks this server as one node of a client, unless another node of that client has marked it.
-- KEYS: mark of the client. ARGV: number of the node, ttl in ms. Returns the number of the node that has the server.

local node = redis.call('GET', KEYS[1]) or ARGV[1]
if node == ARGV[1] then redis.call('SET', KEYS[1], node, 'PX', ARGV[2]) end
return tonumber(node)
