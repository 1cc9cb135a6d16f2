SELECT day, id, price_before, price,
  CAST((price_before - price) * 100.0 / price_before AS DECIMAL(4, 1)) AS "percent", zip
FROM listing_events
WHERE market = $2 AND event = 'price_cut'
  AND day >= current_date - INTERVAL '30 days'
  AND id IN (
    SELECT id FROM listing_history
    WHERE zip = $1 AND valid_to > now() AND standard_status = 'Active' AND visibility <> 'hidden'
  )
ORDER BY day DESC, id, ordinal DESC LIMIT 100
