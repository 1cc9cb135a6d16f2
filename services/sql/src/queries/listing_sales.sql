SELECT zip, id, revision, day, month, close_price, list_price, original_list_price, area,
  days_listed, city,
  CASE WHEN has_home THEN min(id) OVER (PARTITION BY zip, has_home, parcel, home_address)
    END AS home
FROM (
  SELECT e.zip, e.id, v.revision, e.day, e.month, e.comparable_price AS close_price,
    CAST(v.list_price AS DOUBLE) AS list_price,
    CAST(v.original_list_price AS DOUBLE) AS original_list_price, e.area, e.days_listed, v.city,
    v.parcel, v.home_address,
    (coalesce(v.parcel, v.home_address) IS NOT NULL AND v.visibility = 'public'
      AND present.visibility = 'public') AS has_home
  FROM listing_events AS e LEFT JOIN (
    SELECT zip, id, revision, close_price, list_price, original_list_price, city, home_address,
      visibility,
      CASE WHEN regexp_replace(parcel_number, '[1-8]', '') <> parcel_number
        AND parcel_number NOT LIKE '%E+%'
        THEN ltrim(lower(translate(parcel_number, '-./ ', '')), '0') END AS parcel,
      row_number() OVER (PARTITION BY zip, id, close_price ORDER BY valid_from DESC) AS place
    FROM listing_history
    WHERE valid_from = version_from AND standard_status = 'Closed' AND visibility <> 'hidden'
  ) AS v ON v.zip = e.zip AND v.id = e.id AND v.close_price = e.price AND v.place = 1
  INNER JOIN (
    SELECT zip, id, visibility,
      row_number() OVER (PARTITION BY zip, id ORDER BY reason = 'import', revision DESC) AS place
    FROM listing_changes WHERE op <> 'delete'
  ) AS present ON present.zip = e.zip AND present.id = e.id AND present.place = 1
    AND present.visibility IN ('public', 'address_withheld')
  WHERE e.event = 'closed' AND e.market = 'sale' AND e.comparable_price IS NOT NULL
) AS sales
