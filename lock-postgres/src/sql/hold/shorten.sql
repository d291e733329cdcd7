-- Shortens queue entries from 20 s to the ttl, so that a dead waiter delays others no longer than its lease. It follows
-- `acquire.sql` with the same values, because only a later statement sees the entries that the function has written.
UPDATE hasp_waiter
SET until = least(until, clock_timestamp() + greatest(ttl, 2000000) * interval '1 microsecond')
FROM unnest($2, $3, $7) AS asked (id, ttl, size)
WHERE name = $1 AND claim = concat('~', size, '.', id)
