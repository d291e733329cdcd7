-- $1 name, $2 the token of its group
SELECT claim FROM hasp_lease
WHERE name > $1 || chr(1) AND name < $1 || chr(2) AND token = $2 AND expires_at > clock_timestamp()
