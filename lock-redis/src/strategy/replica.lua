-- Checks for a script that is about to answer "not held". The scripts of `lock-redlock` use these functions, too.

-- Returns the server's error if it is a replica. A replica may lag, so its "not held" could be wrong (S35demoted). The
-- test is an invalid write: a master refuses the ttl 'never', and a replica answers READONLY.
local function replica_error(lock)
  local answer = redis.pcall('PEXPIRE', lock, 'never')
  return string.find(answer.err, 'READONLY') and answer
end

-- Returns the reply of a `redis.pcall` if it is an error other than WRONGTYPE, which only means "not our lock" (S10).
local function read_error(reply)
  return type(reply) == 'table' and reply.err and not string.find(reply.err, 'WRONGTYPE') and reply
end

