WITH days AS (
  SELECT month, "new", closed, price_cuts, active, median_list_price,
    day = max(day) OVER (PARTITION BY month) AS is_last
  FROM market_days WHERE zip = $1 AND market = $2
), months AS (
  SELECT month, sum("new") AS "new", sum(closed) AS closed, sum(price_cuts) AS price_cuts,
    max(CASE WHEN is_last THEN active END) AS active,
    max(CASE WHEN is_last THEN median_list_price END) AS median_list_price
  FROM days GROUP BY month
), closings AS (
  SELECT max(month) AS closed_in, median(comparable_price) AS median_close_price,
    median(comparable_price / area) AS median_close_price_per_area,
    median(CAST(days_listed AS DOUBLE)) AS median_days_to_close
  FROM listing_events WHERE zip = $1 AND market = $2 AND event = 'closed' GROUP BY month
)
SELECT month, "new", closed, price_cuts, median_close_price, median_close_price_per_area,
  median_days_to_close, active, median_list_price
FROM months LEFT JOIN closings ON closed_in = month
ORDER BY month
