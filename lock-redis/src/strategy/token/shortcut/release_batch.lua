-- What `release.lua` beside this file does, for the locks of a batch. One command deletes them all.

local call, keys, args = redis.pcall, KEYS, ARGV
local count, signs, publish = tonumber(args[1]), args[2], args[3]

-- Each lock has its own value and channel. It has its own token, a common one, or none.
local has_own_token, common_token = signs == '++=+', signs == '++==' and args[4]
if has_own_token or common_token or signs == '++=' then
  local keys_each, args_each = #keys / count, has_own_token and 3 or 2
  local first = (common_token and 5 or 4) - args_each
  local locks, held = {}, 0
  for at = 1, count do
    local key, arg = keys_each * (at - 1) + 1, first + args_each * at
    if call('GET', keys[key]) == args[arg]
      and (keys_each == 1 or call('GET', keys[key + 1]) == (common_token or args[arg + 2])) then
      held = held + 1
      locks[held] = keys[key]
    else
      unusual[at] = true
    end
  end
  -- If `locks` is empty, DEL fails, and the script handles every lock.
  local deleted = call('DEL', unpack(locks))
  if type(deleted) == 'number' then
    usual = 1
    -- If a release is twice in the batch, only its first copy counts.
    local seen = deleted < held and {}
    for at = 1, count do
      if seen and not unusual[at] then
        local lock = keys[keys_each * (at - 1) + 1]
        unusual[at], seen[lock] = seen[lock], true
      end
      local receivers = unusual[at] and 0 or call(publish, args[first + args_each * at + 1], '0')
      if receivers ~= 0 then unusual[at] = type(receivers) == 'table' and 2 or 2 + receivers end
    end
  end
end
