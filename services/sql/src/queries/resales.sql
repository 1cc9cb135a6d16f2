SELECT day, id, home, bought_on, bought_for, close_price, close_price / bought_for - 1 AS gain
FROM (
  SELECT day, id, home, close_price, area, lag(day) OVER sales AS bought_on,
    lag(close_price) OVER sales AS bought_for, lag(area) OVER sales AS area_before
  FROM listing_sales WHERE zip = $1 AND home IS NOT NULL
  WINDOW sales AS (PARTITION BY home ORDER BY day, id)
) AS pairs
WHERE bought_on < day AND coalesce(abs(area - area_before) <= area / 10, true)
ORDER BY day, id
