-- One query per line, for differential.py. Both programs must return PostgreSQL's rows without a warning.

-- The key of a subquery is no longer a key after a join and a second grouping.
WITH m AS (SELECT z.zip, e.day, count(*) AS n FROM (SELECT zip FROM zip_days GROUP BY zip) z JOIN listing_events e ON e.zip = z.zip GROUP BY 1, 2) SELECT DISTINCT zip FROM m
WITH m AS (SELECT z.zip, e.day, count(*) AS n FROM (SELECT zip FROM zip_days GROUP BY zip) z JOIN listing_events e ON e.zip = z.zip GROUP BY 1, 2) SELECT zip, n, day FROM m ORDER BY 1, 2 DESC, 3
WITH m AS (SELECT z.zip, e.day, count(*) AS n FROM (SELECT zip FROM zip_days GROUP BY zip) z JOIN listing_events e ON e.zip = z.zip GROUP BY 1, 2) SELECT count(*) FROM zip_days d LEFT JOIN m ON m.zip = d.zip
WITH m AS (SELECT z.zip, e.day, count(*) AS n FROM (SELECT zip FROM zip_days GROUP BY zip) z JOIN listing_events e ON e.zip = z.zip GROUP BY 1, 2) SELECT zip, sum(n) OVER (ORDER BY zip) FROM m
WITH m AS (SELECT z.zip, e.day, count(*) AS n FROM (SELECT zip FROM zip_days GROUP BY zip) z JOIN listing_events e ON e.zip = z.zip GROUP BY 1, 2) SELECT zip, sum(n) FROM m GROUP BY zip HAVING sum(n) > (SELECT max(total) FROM (SELECT sum(n) AS total FROM m GROUP BY zip, day) t)
SELECT l.event, count(*) FROM zip_days d, LATERAL (SELECT event, count(*) AS n FROM listing_events e WHERE e.zip = d.zip GROUP BY 1) l GROUP BY 1
SELECT city, count(*) OVER (ORDER BY city) FROM (SELECT city FROM listing_changes GROUP BY city) t GROUP BY ROLLUP (city)

-- Rows in the order of one column still need sorting by the next.
SELECT count(*) AS n, id, rank() OVER (ORDER BY count(*)) FROM listing_events GROUP BY id ORDER BY 1, 2 DESC
SELECT a.day, b.id FROM (SELECT zip, day FROM zip_days ORDER BY day LIMIT 99) a JOIN (SELECT zip, id FROM listing_events ORDER BY id LIMIT 99) b ON a.zip = b.zip ORDER BY 2, 1
SELECT max(close_price) OVER (ORDER BY close_date NULLS FIRST) FROM listing_changes ORDER BY 1

-- Open intervals end in the year 9999.
SELECT d::date, count(h.id) FROM generate_series(DATE '2026-01-25', DATE '2026-02-08', INTERVAL '2 days') s (d) LEFT JOIN listing_history h ON h.valid_from <= d AND h.valid_to > d GROUP BY 1 ORDER BY 1
SELECT d, (SELECT count(*) FROM listing_history WHERE valid_from <= d AND valid_to > d) FROM generate_series(DATE '2026-01-25', DATE '2026-02-08', INTERVAL '2 days') s (d)
SELECT valid_to::timestamp AS a, date_trunc('week', valid_to) AS b, date_bin(INTERVAL '7 days', valid_to, TIMESTAMPTZ '2026-01-05') AS c, greatest(valid_to, DATE '2026-02-02') AS d, least(valid_to, now()) > valid_from AS e, valid_to < '9999-01-01' AS f FROM listing_history
SELECT valid_to FROM listing_history WHERE valid_to NOT IN (SELECT day FROM listing_events) UNION SELECT day FROM zip_days ORDER BY 1
SELECT valid_to - valid_from > INTERVAL '3 days' AS is_long, count(*), extract(epoch FROM avg(valid_to - valid_from)) AS mean FROM listing_history, generate_series(1, 9) s (n) GROUP BY 1
WITH RECURSIVE s (d) AS (SELECT TIMESTAMP '2026-01-30' UNION ALL SELECT d + INTERVAL '3 days' FROM s WHERE d < '2026-02-04') SELECT d, count(*) FROM s JOIN listing_history ON d BETWEEN valid_from AND valid_to GROUP BY 1
WITH days AS (SELECT generate_series('2026-01-25'::date, '2026-02-05'::date, '1 day')::date AS d) SELECT d, count(*) FROM days JOIN listing_history ON valid_from <= d AND d < valid_to GROUP BY 1
SELECT d, count(*) FROM generate_series('2026-01-25', '2026-02-05', INTERVAL '1 day') d JOIN listing_history ON valid_from <= d AND d < valid_to GROUP BY 1
SELECT count(*) FROM listing_history h, (VALUES (TIMESTAMP '2026-02-01'), (TIMESTAMP '9999-01-01')) v(t) WHERE valid_to > t

-- Joins, subqueries and set operations.
SELECT city FROM listing_history EXCEPT ALL SELECT city FROM listing_changes INTERSECT ALL SELECT city FROM listing_history WHERE month = '2026-01'
SELECT x, count(*) FROM (VALUES (1), (2)) a (x) FULL JOIN (VALUES (2), (3)) b (x) USING (x) FULL JOIN (VALUES (3), (4)) c (x) USING (x) GROUP BY x ORDER BY 1
SELECT id, (SELECT price FROM listing_events e WHERE e.id = c.id ORDER BY day DESC, price LIMIT 1) AS latest, (SELECT day FROM listing_events e WHERE e.id = c.id AND event = 'closed') AS sold FROM listing_changes c
SELECT d.day, l.id FROM zip_days d, LATERAL (SELECT id FROM listing_events e WHERE e.zip = d.zip ORDER BY price DESC, id LIMIT 2) l ORDER BY 1, 2
SELECT EXISTS (SELECT 1 FROM listing_events e WHERE e.id = c.id AND event = 'closed') AS sold, count(*) FROM listing_changes c GROUP BY 1
SELECT e.id FROM listing_events e JOIN zip_days d ON d.zip = e.zip AND d.day = (SELECT max(day) FROM zip_days x WHERE x.zip = e.zip)
SELECT zip, (SELECT count(*) FROM listing_events e WHERE e.zip > d.zip) AS a, count(*) FROM zip_days d GROUP BY zip
SELECT id, (SELECT price FROM listing_events e WHERE e.zip = c.zip AND e.day < c.close_date ORDER BY day DESC, price LIMIT 1) FROM listing_changes c
SELECT id FROM listing_events WHERE price = (SELECT a.price FROM listing_events a JOIN listing_events b ON a.id = b.id ORDER BY price DESC LIMIT 1)
SELECT d.zip, l.n FROM zip_days d, LATERAL (SELECT count(*) AS n FROM (SELECT g FROM generate_series(TIMESTAMP '2026-01-30', TIMESTAMP '2026-02-01', INTERVAL '12 hours') s(g)) e WHERE e.g::date = d.day) l
SELECT body FROM listing_history JOIN listing_changes USING (zip, id, revision) WHERE id NOT IN ('L01', 'L02')

-- Positions and moving frames.
SELECT zip, event, count(*) FROM listing_events GROUP BY ROLLUP (1, 2)
SELECT DISTINCT ON (1) zip, price FROM listing_events ORDER BY 1, 2 DESC
SELECT id, avg(area) OVER w AS a, stddev(area) OVER w AS b, min(area) OVER w AS c FROM listing_events WINDOW w AS (ORDER BY id, ordinal ROWS 1 PRECEDING)

-- DataFusion must not print its own batches among the results.
SELECT DISTINCT zip FROM listing_events ORDER BY 1 LIMIT 2
