-- $1 name; $2 to $6 as for a writer, but arrays with a value for each claim; $7 their sizes
--
-- Answers with a row for each claim, or with none if another request has the turn of `turn.sql`. A row is empty if the
-- lock has changed meanwhile. A waiter retries when an earlier entry expires, because its waiter may have died.
--
-- `may_be_blocked`: only waiters keep the claim from the lock, and a transaction has locked its row at some time.
WITH turn AS MATERIALIZED (
    SELECT $1 AS key WHERE pg_try_advisory_xact_lock(hashtextextended($1, 'hasp_lease'::regclass::oid::bigint))
)
SELECT a.answer, a.token, a.ticket, a.is_first, a.group_claim, a.answer = 'held' AND EXISTS (
    SELECT FROM hasp_lease
    WHERE name = key AND (released_at IS NOT NULL OR expires_at <= clock_timestamp()) AND xmax <> '0'
) AS may_be_blocked, least(a.remaining, (
    SELECT (extract(epoch FROM min(w.until)) - extract(epoch FROM clock_timestamp())) * 1000000 FROM hasp_waiter w
    WHERE w.name = key AND w.ticket < a.ticket AND w.until > clock_timestamp()
))::bigint AS remaining
-- With `unnest`, the server would plan each request anew for the length of its arrays.
FROM turn CROSS JOIN generate_subscripts($2, 1) AS i
LEFT JOIN hasp_share_acquire('hasp_lease'::regclass, key, $2[i], $3[i], $4[i], $5[i], $6[i], $7[i]) AS a ON true
ORDER BY i
