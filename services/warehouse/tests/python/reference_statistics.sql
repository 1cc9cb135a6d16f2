-- The definitions of docs/reference/tables.md, applied to two raw snapshots.
CREATE TABLE expected AS
WITH raw AS (
  SELECT json->>'ListingKey' AS id, json->>'PostalCode' AS zip, json->>'StandardStatus' AS status,
    filename LIKE '%2.ndjson' AS is_second,
    CASE json->>'PropertyType' WHEN 'Land' THEN 'land' WHEN 'Residential Lease' THEN 'lease'
      ELSE 'sale' END AS market,
    CASE json->>'LeaseAmountFrequency' WHEN 'Weekly' THEN 52 / 12 ELSE 1 END AS factor,
    nullif(translate(json->>'ListPrice', '$,', '')::DOUBLE, 0) * factor AS asking,
    (json->>'ClosePrice')::DOUBLE * factor AS closing,
    if(market = 'land', json->>'LotSizeSquareFeet', json->>'LivingArea')::DOUBLE AS area,
    (json->>'OnMarketDate')::DATE AS listed_on, (json->>'CloseDate')::DATE AS closed_on,
    (json->>'PriceChangeTimestamp')::TIMESTAMP::DATE AS repriced_on
  FROM read_ndjson_objects($files, filename = true)
  WHERE (json->>'InternetEntireListingDisplayYN') IS DISTINCT FROM 'false'
), days AS (
  SELECT unnest(generate_series($first::DATE, $today::DATE, INTERVAL 1 DAY))::DATE AS day
), facts AS (
  SELECT zip, market, day, 'active' AS fact, asking, area, day - listed_on AS age
  FROM raw, days WHERE is_second = (day >= $second::DATE) AND status = 'Active'
  UNION ALL BY NAME
  SELECT zip, market, day, 'pending' AS fact FROM raw, days
  WHERE is_second = (day >= $second::DATE) AND status IN ('Pending', 'Active Under Contract')
  UNION ALL BY NAME
  SELECT DISTINCT id, zip, market, listed_on AS day, 'new' AS fact
  FROM raw WHERE listed_on IS NOT NULL
  UNION ALL BY NAME
  SELECT DISTINCT id, zip, market, closed_on AS day, 'closed' AS fact, closing
  FROM raw WHERE status = 'Closed'
  UNION ALL BY NAME
  SELECT b.zip, b.market, coalesce(b.repriced_on, $second::DATE) AS day,
    if(b.asking < a.asking, 'cut', 'rise') AS fact
  FROM raw a JOIN raw b USING (id) WHERE b.is_second AND NOT a.is_second AND a.asking <> b.asking
)
SELECT market, zip, day,
  if(day >= $first::DATE, count_if(fact = 'active'), NULL) AS active,
  if(day >= $first::DATE, count_if(fact = 'pending'), NULL) AS pending,
  count_if(fact = 'new') AS "new", count_if(fact = 'closed') AS closed,
  count_if(fact = 'cut') AS price_cuts, count_if(fact = 'rise') AS price_rises,
  quantile_cont(asking, 0.25) AS list_price_p25, median(asking) AS median_list_price,
  quantile_cont(asking, 0.75) AS list_price_p75, median(asking / area) AS median_price_per_area,
  median(age) AS median_days_listed, median(closing) AS median_close_price
FROM facts GROUP BY market, zip, day
