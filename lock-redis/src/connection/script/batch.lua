-- Runs a script for each lock of a batch. The client replaces the three marks in double brackets below with the
-- script's shortcut, its part that runs once, and its part that runs for each lock. So the marks must stay as they are.
-- KEYS: those of each lock in turn. ARGV: number of locks; a sign for each argument of the script (`=` if it is the
-- same for all locks, else `+`); the common arguments; the others of each lock in turn.
-- Returns a list with each lock's answer, and nil in place of an error. A single number is the answer for all locks.

-- If the shortcut handles any locks, it sets `usual` to their common answer. For each other lock n, it sets
-- `unusual[n]` to that lock's answer, or to `true` if the script must handle it.
local usual, unusual = nil, {}
do
--[[shortcut]]
end
if usual and not next(unusual) then return usual end

local all_keys, all_args = KEYS, ARGV
local KEYS, ARGV = {}, {}
-- Local names are faster.
local redis, math, pcall, tonumber, type, unpack = redis, math, pcall, tonumber, type, unpack

--[[once]]

local function for_one_lock()
--[[each]]
end

local locks, signs = tonumber(all_args[1]), all_args[2]
local differing, read = {}, 2
for at = 1, #signs do
  if string.sub(signs, at, at) == '=' then
    read = read + 1
    ARGV[at] = all_args[read]
  else
    differing[#differing + 1] = at
  end
end

local answers, keys, args = {}, #all_keys / locks, #differing
for before = 0, locks - 1 do
  local served = usual and (unusual[before + 1] or usual)
  if type(served) == 'number' then
    answers[before + 1] = served
  else
    for at = 1, keys do KEYS[at] = all_keys[before * keys + at] end
    for at = 1, args do ARGV[differing[at]] = all_args[read + before * args + at] end
    local has_ended, answer = pcall(for_one_lock)
    -- A nil would end the list, and false becomes nil in the reply.
    answers[before + 1] = has_ended and not (type(answer) == 'table' and answer.err) and answer or false
  end
end
return answers
