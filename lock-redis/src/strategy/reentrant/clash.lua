-- Whether a hash is clearly not a lock. `clash.rs` has the same rules, and explains them.
local function is_data(lock, has_ttl)
  -- HSCAN is an optional permission. Since Redis 7.0 a script can test it without an entry in the ACL log.
  local is_known, is_allowed = pcall(redis.acl_check_cmd, 'HSCAN', lock, '0')
  if is_known and not is_allowed then return false end
  local cursor, page = unpack(redis.pcall('HSCAN', lock, '0', 'COUNT', '32'))
  if not page then return false end

  local OWNER = '%-%x+%-%x+%-%x+%-%x+:%d'
  for at = 1, #page, 2 do
    local field, value = string.sub(page[at], 1, 256), string.sub(page[at + 1], 1, 256)
    if string.find(value, '^[1-9]%d*$') then
      if string.find(field, OWNER) then return false end
      if cursor ~= '0' and string.find(field, ':%d') then return false end
      if #page == 2 and (has_ttl or string.find(field, '%d')) then return false end
    end
    if #field == 38 and string.find(field, '^claim:%x+$') then return false end
    if field == 'mode' and (value == 'read' or value == 'write') then return false end
    if string.find(value, OWNER) then return false end
  end
  return #page > 0
end

