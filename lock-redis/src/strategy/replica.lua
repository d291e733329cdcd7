-- How a script answers if it does not find what it came for. The scripts of `lock-redlock` use these functions, too.

-- Returns the server's error if it is a replica. A replica may lag, so its "not held" could be wrong (S35demoted).
-- The test is a write without effect: a master refuses its ttl, and a replica refuses it as a write.
local function replica_error(lock)
  local answer = redis.pcall('PEXPIRE', lock, 'never')
  return string.find(answer.err, 'READONLY') and answer
end

-- Returns the reply of a `redis.pcall` if it is an error. WRONGTYPE is none here: such a key is no lock of ours (S10).
local function read_error(reply)
  return type(reply) == 'table' and reply.err and not string.find(reply.err, 'WRONGTYPE') and reply
end

