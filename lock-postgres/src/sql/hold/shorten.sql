-- Follows `acquire.sql`, with its values. Its function lets each entry in the queue last for 20 s, and only a later
-- statement sees that entry. A waiter that dies must not delay others for longer than its lease.
UPDATE hasp_waiter
SET until = least(until, clock_timestamp() + greatest(ttl, 2000000) * interval '1 microsecond')
FROM unnest($2, $3, $7) AS asked (id, ttl, size)
WHERE name = $1 AND claim = concat('~', size, '.', id)
