-- $1 name
--
-- `may_be_blocked`: the lease has ended, and a transaction has locked the row at some time.
SELECT l.claim, l.label, l.token, (extract(epoch FROM l.expires_at - clock_timestamp()) * 1000000)::bigint AS remaining,
    (SELECT count(*) FROM hasp_waiter WHERE name = $1 AND until > clock_timestamp()) AS waiters,
    l.name IS NULL AND EXISTS (SELECT FROM hasp_lease WHERE name = $1 AND xmax <> '0') AS may_be_blocked
FROM (SELECT) AS always LEFT JOIN hasp_lease l ON l.name = $1 AND l.released_at IS NULL AND l.expires_at > clock_timestamp()
