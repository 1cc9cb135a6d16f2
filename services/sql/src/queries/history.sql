WITH own AS (
  SELECT *, max(ordinal) OVER (PARTITION BY zip) AS last_ordinal FROM listing_events WHERE id = $1
), versions AS (
  SELECT zip, valid_to, max(valid_to) OVER (PARTITION BY zip) AS last_valid_to,
    lead(zip) OVER (ORDER BY valid_from) AS next_zip,
    lead(valid_from) OVER (ORDER BY valid_from) AS next_from
  FROM listing_history WHERE id = $1
), moves AS (
  -- A listing that has had another ZIP has moved, unless it was then absent from all of them.
  -- The two halves of a move can be moments apart, and the day of an event is a local one.
  SELECT e.zip AS moved_zip, e.ordinal AS moved_ordinal
  FROM own AS e CROSS JOIN versions AS v WHERE e.event = 'removed'
  GROUP BY e.zip, e.ordinal
  HAVING bool_or(v.zip <> e.zip) AND NOT bool_or(v.zip = e.zip
    AND (next_zip IS NULL OR next_from > valid_to + INTERVAL '1' MINUTE
      OR (next_zip = v.zip AND next_from > valid_to))
    AND (e.ordinal < last_ordinal OR valid_to = last_valid_to)
    AND e.day BETWEEN CAST(valid_to - INTERVAL '1' DAY AS DATE)
      AND CAST(valid_to + INTERVAL '1' DAY AS DATE))
)
SELECT day, event, price, price_before, standard_status, market, lease_frequency, zip
FROM (
  SELECT day, CASE WHEN moved_zip IS NULL THEN event ELSE 'moved' END AS event, price,
    price_before, standard_status, market, lease_frequency, zip, ordinal
  FROM own LEFT JOIN moves ON zip = moved_zip AND ordinal = moved_ordinal
  UNION ALL
  SELECT DISTINCT status_on AS day, 'undated' AS event, close_price AS price,
    CAST(NULL AS BIGINT) AS price_before, standard_status, market, lease_frequency, zip,
    0 AS ordinal
  FROM listing_history
  WHERE id = $1 AND date_part('year', valid_to) = 9999 AND status_on IS NULL
    AND visibility IN ('public', 'address_withheld') AND standard_status <> 'Active'
    AND standard_status NOT IN (
      SELECT standard_status FROM listing_events WHERE id = $1 AND standard_status IS NOT NULL)
) AS events
ORDER BY day NULLS LAST, ordinal, zip
