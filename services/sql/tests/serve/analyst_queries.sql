-- Queries that run on both `sql serve` and PostgreSQL, one per line. A line with `expect:` states
-- the outcome of those that follow it.

-- expect: matches
-- Questions about listings. Not all read `listing_sales`, because the view is slow to plan.
SELECT count(*) FROM listing_sales
WITH t AS (SELECT list_price FROM listing_changes ORDER BY 1 DESC) SELECT * FROM t LIMIT 3
SELECT id FROM (SELECT * FROM listing_changes ORDER BY list_price DESC, id) t WHERE zip = '98101'
SELECT zip, count(*) FROM listing_changes GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 3
SELECT count(*), count(area) FROM listing_sales
SELECT avg(close_price), avg(area) FROM listing_sales
SELECT a.id, b.id FROM listing_changes a JOIN listing_changes b ON a.zip=b.zip AND a.listed_on=b.listed_on AND a.id<b.id ORDER BY 1,2 LIMIT 2
SELECT zip, s.* FROM listing_sales s ORDER BY id LIMIT 1
SELECT round(avg(close_price)::numeric, 2) FROM listing_sales
SELECT avg(close_price)::int FROM listing_sales
SELECT sum((close_price/area)::int) FROM listing_sales
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY close_price) FROM listing_sales
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY list_price) FROM listing_changes
SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY close_price) FROM listing_sales
SELECT mode() WITHIN GROUP (ORDER BY zip) FROM listing_changes
SELECT date_trunc('month', listed_on) m, count(*) FROM listing_changes GROUP BY 1 ORDER BY 1 LIMIT 1
SELECT date_trunc('week', listed_on)::date m, count(*) FROM listing_changes GROUP BY 1 ORDER BY 1 LIMIT 2
SELECT extract(year FROM listed_on), count(*) FROM listing_changes GROUP BY 1 ORDER BY 1
SELECT extract(dow FROM listed_on), count(*) FROM listing_changes GROUP BY 1 ORDER BY 1
SELECT extract(isodow FROM listed_on), count(*) FROM listing_changes GROUP BY 1 ORDER BY 1
SELECT extract(week FROM listed_on) FROM listing_changes ORDER BY id LIMIT 3
SELECT extract(month FROM listed_on)/3 FROM listing_changes ORDER BY id LIMIT 5
SELECT extract(epoch FROM listed_on) FROM listing_changes ORDER BY id LIMIT 1
SELECT close_date - listed_on FROM listing_changes WHERE close_date IS NOT NULL ORDER BY id LIMIT 2
SELECT avg(close_date - listed_on) FROM listing_changes
SELECT count(*) FROM listing_changes WHERE close_date - listed_on > 30
SELECT listed_on + 30 FROM listing_changes ORDER BY id LIMIT 1
SELECT listed_on + interval '1 month' FROM listing_changes ORDER BY id LIMIT 1
SELECT listed_on + interval '36 hours' FROM listing_changes ORDER BY id LIMIT 1
SELECT age(close_date, listed_on) FROM listing_changes WHERE close_date IS NOT NULL ORDER BY id LIMIT 1
SELECT timestamptz '2026-03-05 00:00Z' - modification_timestamp FROM listing_changes ORDER BY id LIMIT 1
SELECT extract(day FROM timestamptz '2026-12-05 00:00Z' - modification_timestamp) FROM listing_changes ORDER BY id LIMIT 2
SELECT extract(epoch FROM timestamptz '2026-12-05 00:00Z' - modification_timestamp) FROM listing_changes ORDER BY id LIMIT 2
SELECT modification_timestamp AT TIME ZONE 'America/Los_Angeles' FROM listing_changes ORDER BY id LIMIT 1
SELECT (modification_timestamp AT TIME ZONE 'America/Los_Angeles')::date FROM listing_changes ORDER BY id LIMIT 3
SELECT extract(hour FROM modification_timestamp AT TIME ZONE 'America/Los_Angeles') FROM listing_changes ORDER BY id LIMIT 3
SELECT count(*) FROM listing_changes WHERE modification_timestamp AT TIME ZONE 'America/Los_Angeles' >= '2026-01-01'
SELECT to_char(listed_on,'YYYY-MM') FROM listing_changes ORDER BY id LIMIT 1
SELECT to_date(month,'YYYY-MM') FROM listing_changes ORDER BY id LIMIT 1
SELECT count(*) FROM listing_changes WHERE listed_on BETWEEN '2026-01-01' AND '2026-03-31'
SELECT count(*) FROM listing_changes WHERE listed_on >= '2026-01-01T08:00:00Z' AND listed_on <= '2026-03-31T08:00:00Z'
SELECT count(*) FROM listing_changes WHERE listed_on >= current_date - interval '1 year'
SELECT count(*) FROM listing_changes WHERE zip = '98103'
SELECT count(*) FROM listing_changes WHERE list_price > '1000000'
SELECT count(*) FROM listing_changes WHERE list_price IN ('500000','1000000')
SELECT count(*) FROM listing_changes WHERE list_price BETWEEN '900000' AND '1100000'
SELECT count(*) FROM listing_changes WHERE city ILIKE 'b%'
SELECT count(*) FROM listing_changes WHERE zip ~ '^9810[1-3]$'
SELECT count(*) FROM listing_changes WHERE zip SIMILAR TO '9810(1|2)%'
SELECT count(*) FROM listing_changes WHERE zip = ANY(ARRAY['98101','98102'])
SELECT count(*) FROM listing_changes WHERE zip = ANY('{98101,98102}')
SELECT count(*) FILTER (WHERE close_price > list_price) FROM listing_sales
SELECT DISTINCT ON (zip) zip, id FROM listing_sales ORDER BY zip, close_price DESC, id LIMIT 2
SELECT id, rank() OVER (PARTITION BY zip ORDER BY close_price DESC) FROM listing_sales ORDER BY id LIMIT 2
SELECT id, avg(close_price) OVER (ORDER BY day, id ROWS 5 PRECEDING) FROM listing_sales ORDER BY id LIMIT 2
SELECT ntile(4) OVER (ORDER BY close_price, id) FROM listing_sales ORDER BY id LIMIT 4
SELECT width_bucket(close_price, 0, 3000000, 10), count(*) FROM listing_sales GROUP BY 1 ORDER BY 1 LIMIT 2
SELECT corr(close_price, area), regr_slope(close_price, area), stddev(close_price) FROM listing_sales
SELECT ln(close_price), log(close_price), power(area,2), sqrt(area) FROM listing_sales ORDER BY id LIMIT 1
SELECT area ^ 2 FROM listing_sales ORDER BY id LIMIT 1
SELECT list_price ^ 2 FROM listing_changes ORDER BY id LIMIT 1
SELECT round(sqrt(avg((close_price - list_price) ^ 2))) FROM listing_changes
SELECT sum(list_price * list_price * list_price) FROM listing_changes
SELECT sum(list_price) / count(*) FROM listing_changes
SELECT list_price::numeric / original_list_price FROM listing_changes WHERE list_price <> original_list_price ORDER BY id LIMIT 1
SELECT 100.0 * (close_price - list_price) / list_price FROM listing_changes WHERE close_price > 0 ORDER BY id LIMIT 1
SELECT close_price / nullif(area, 0) FROM listing_sales ORDER BY id LIMIT 1
SELECT string_agg(DISTINCT zip, ',' ORDER BY zip) FROM listing_changes WHERE zip < '98103'
SELECT array_agg(DISTINCT zip ORDER BY zip) FROM listing_changes WHERE zip < '98103'
SELECT concat(city, ', ', zip), city || ' ' || zip, left(zip,3), split_part(month,'-',1), initcap(city) FROM listing_changes ORDER BY id LIMIT 1
SELECT substring(unparsed_address from '^[0-9]+') FROM listing_changes ORDER BY id LIMIT 1
SELECT regexp_replace(unparsed_address, '\d+', 'x', 'g') FROM listing_changes ORDER BY id LIMIT 1
SELECT '$' || close_price FROM listing_sales ORDER BY id LIMIT 1
SELECT zip, city, count(*) FROM listing_changes GROUP BY ROLLUP (zip, city) ORDER BY 3 DESC, 1, 2 LIMIT 2
SELECT count(DISTINCT (zip, city)) FROM listing_changes
SELECT count(*) FROM listing_sales s WHERE close_price > (SELECT avg(close_price) FROM listing_sales t WHERE t.zip = s.zip)
SELECT count(*) FROM listing_sales s WHERE NOT EXISTS (SELECT 1 FROM listing_sales t WHERE t.zip = s.zip AND t.close_price > s.close_price)
SELECT count(*) FROM listing_changes WHERE list_price NOT IN (SELECT close_price FROM listing_changes)
SELECT count(*) FROM generate_series('2026-01-01'::date, '2026-12-01'::date, interval '1 month') g
WITH m AS (SELECT month, count(*) n FROM listing_changes GROUP BY 1) SELECT month, n - lag(n) OVER (ORDER BY month) FROM m ORDER BY 1 LIMIT 3
SELECT body::jsonb->>'City' FROM listing_changes ORDER BY id LIMIT 1
SELECT count(*) FROM listing_changes WHERE (body::json->>'WaterfrontYN')::boolean
SELECT id FROM listing_changes ORDER BY close_price DESC, id LIMIT 1
SELECT id FROM listing_changes ORDER BY id OFFSET 1 FETCH FIRST 1 ROW ONLY
SELECT greatest(close_price, list_price), coalesce(close_price, 0) FROM listing_changes ORDER BY id LIMIT 1
SELECT CASE WHEN close_price > list_price THEN 'over' ELSE 'under' END, count(*) FROM listing_sales GROUP BY 1 ORDER BY 1
SELECT floor(extract(epoch from day)/86400)*86400 AS "time", avg(close_price) FROM listing_sales GROUP BY 1 ORDER BY 1 LIMIT 1
SELECT count(*) FROM public.listing_sales
SELECT "public"."listing_sales"."zip" AS "zip" FROM "public"."listing_sales" ORDER BY 1 LIMIT 1
SELECT round(list_price, -4) FROM listing_changes ORDER BY id LIMIT 2
SELECT count(*) FROM listing_sales WHERE close_price/list_price >= 1 IS TRUE

-- Operators and their precedence.
SELECT 2 ^ 10, 2 * 3 ^ 2, 2 ^ 3 ^ 2, -2 ^ 2, 5 # 3, 5 & 3, 5 | 3, 1 << 4, 1 + 2 << 1
SELECT 7 / 2, -7 / 2, 7 % -2, -7 % 2, 7.5 % 2, mod(7, 3), 'a' || 1 + 2
SELECT 0.1 + 0.2, 0.1 + 0.2 = 0.3, 1.50 * 2.0, 1.10 - 1, 1e3, 1.5e-3, -0.5, .5
SELECT 1 / 3.0, 1 / 3000000.0, 2 / 3::numeric, 10 / 4.0, 1 / 3::float8
SELECT '5' + 1, 2 * '3', 1.5 + '1', 1 + NULL, NULL::int / 0
SELECT x / 2 FROM (SELECT 1 AS x UNION ALL SELECT 2.5) t ORDER BY 1
SELECT CASE WHEN list_price > 0 THEN 1 ELSE 0.5 END / 2 FROM listing_changes LIMIT 1
SELECT list_price * 1.07, living_area * 0.1, living_area > 0.1 FROM listing_changes ORDER BY id LIMIT 2
SELECT count(*) FROM listing_changes WHERE living_area / 1000 BETWEEN 1.1 AND 2.3
SELECT coalesce(1e-30::float8, 0.5), greatest(0.1::float8, 0.05), CASE WHEN true THEN 1e40::float8 ELSE 0.5 END
SELECT 1 IS DISTINCT FROM 2 AND false, NOT 1 = 2, 1 < 2 IS TRUE, NULL::int IS NOT DISTINCT FROM NULL
SELECT (1, 2) < (1, 3), (1, 2) = (1, 2)
SELECT 1 IN (2, NULL), 1 NOT IN (2, NULL), 1 = ANY('{}'::int[]), 1 <> ALL('{2,3}'), 1 = ANY(ARRAY[2, NULL])
SELECT 3 > ALL(ARRAY[1, 2]), 'b' LIKE 'B', 'a_c' LIKE 'a\_c', 'abc' SIMILAR TO 'a', 'a.c' SIMILAR TO 'a.c', 'abc' SIMILAR TO 'a.c'
SELECT count(*) FROM listing_changes WHERE list_price = ANY('{500000,1000000,985000}')
SELECT count(*) FROM listing_changes WHERE body::jsonb->>'City' = 'Seattle' AND zip <> '98101'

-- Casts and rounding.
SELECT 2.5::int, 3.5::int, (-2.5)::int, 2.5::float8::int, 3.5::float8::bigint, (500000 / 200000.0)::int
SELECT round(2.5), round(2.5::float8), round(-2.5), round(1.005, 2), round(2.5, 3), round(1250, -2)
SELECT trunc(2.78), trunc(-2.78, 1), ceil(2.1), floor(-2.1), abs(-2.50), sign(-2.5), ceil(2.1::float8)
SELECT round(7) / 2, floor(7) / 2, ceil(7) / 2, trunc(7) / 2, ceiling(1.5)
SELECT 1.005::numeric(5, 2), 1.005::float8::numeric(5, 2), 0.1::float8::numeric, 12::numeric, '1.5'::numeric, 2.5::numeric(3)
SELECT ' 12 '::int, 't'::bool, 'yes'::bool, 'off'::bool, true::int, 1::bool, '1e3'::float8
SELECT 'abcdef'::varchar(3), 'abc'::char, 12345::varchar(2), CAST(1 AS float), CAST(16777217 AS float)
SELECT 1.50::text, 100::float8::text, true::text, date '2026-01-02'::text, timestamp '2026-01-02 03:04:05.60'::text
SELECT modification_timestamp::text, 'at ' || modification_timestamp, concat(living_area, ' ', true) FROM listing_changes ORDER BY id LIMIT 1
SELECT concat_ws('-', 1.0::float8, NULL, 2.50), 'a' || NULL, true || 'x', interval '1 day'::text
SELECT 1e15::float8, 1e14::float8, 0.0001::float8, 0.00001::float8, 'NaN'::float8, '-Infinity'::float8, 1.5e300::float8
SELECT 0.1::real, 1000000::real, 100000::real, 1::smallint
SELECT '2026-01-02 23:00:00-08'::date, '2026-01-02 23:00:00-08'::timestamp, '2026-01-02 23:00:00-08'::timestamptz
SELECT '9999-12-31'::timestamp, '20260102'::date, '03:04:05.5'::time, timestamp '2026-01-02 03:04:05'::time
SELECT count(*) FROM listing_changes WHERE close_date = '2026-01-15T23:00:00-08:00'
SELECT count(*) FROM listing_changes WHERE close_date BETWEEN '2026-01-15 23:00:00-08' AND '2026-01-31 23:00:00-08'
SELECT timestamp '2026-01-02 03:04:05.678'::timestamp(0), 1::int8::int2

-- Aggregates and windows.
SELECT sum(list_price), avg(list_price), min(list_price), round(avg(list_price)), round(avg(list_price), 2) FROM listing_changes
SELECT sum(CASE WHEN close_price > 0 THEN 3 ELSE 0 END) / count(*), sum(1), avg(1) FROM listing_changes
SELECT sum(list_price * 0.01), avg(list_price * 0.01), sum(DISTINCT list_price), avg(DISTINCT list_price) FROM listing_changes
SELECT sum(list_price), avg(list_price), count(*), string_agg(id, ','), array_agg(id), bool_and(true) FROM listing_changes WHERE false
SELECT zip, percentile_disc(0.9) WITHIN GROUP (ORDER BY list_price DESC), mode() WITHIN GROUP (ORDER BY city) FROM listing_changes GROUP BY 1 ORDER BY 1
SELECT percentile_cont(0.33) WITHIN GROUP (ORDER BY list_price), percentile_cont(0.123456789) WITHIN GROUP (ORDER BY living_area DESC) FROM listing_changes
SELECT id, sum(list_price) OVER (ORDER BY id), avg(list_price) OVER (ORDER BY id ROWS 1 PRECEDING), lag(list_price, 1, 0) OVER (ORDER BY id) FROM listing_changes ORDER BY id LIMIT 3
SELECT row_number() OVER w - 2, rank() OVER w / 2, percent_rank() OVER w, cume_dist() OVER w FROM listing_changes WINDOW w AS (ORDER BY id) ORDER BY id LIMIT 3
SELECT zip, round(100.0 * count(*) / sum(count(*)) OVER (), 1) AS share FROM listing_changes GROUP BY zip HAVING avg(list_price) > 1.5 ORDER BY sum(list_price) DESC
SELECT list_price / 500000 * 500000 AS band, count(*) FROM listing_changes GROUP BY list_price / 500000 * 500000 ORDER BY band
SELECT zip, count(*) FROM listing_changes GROUP BY zip ORDER BY count DESC, zip
SELECT count, avg FROM (SELECT count(*), avg(living_area) FROM listing_changes) t

-- Dates and intervals.
SELECT date '2026-01-31' + interval '1 month', date '2026-03-01' - 1, 7 + date '2026-03-01', date '2026-03-01' - '2026-02-01'
SELECT interval '1 year 2 months 3 days 04:05:06.5', interval '-1 day 2 hours', interval '36 hours', interval '0', interval '1.5 months', interval '1' day
SELECT interval '1 day' * 1.5, 2 * interval '1 month', interval '1 month' / 4, -interval '1 hour', interval '1 day' - interval '1 hour'
SELECT interval '1 day' = interval '24 hours', interval '40 days' > interval '1 month', interval '25 hours' > '1 day'
SELECT count(*) FROM listing_changes WHERE modification_timestamp - listed_on > interval '5 months'
SELECT max(modification_timestamp) - min(modification_timestamp), avg(modification_timestamp - listed_on), sum(modification_timestamp - listed_on) FROM listing_changes WHERE id < 'L004'
SELECT timestamp '2026-01-01' - timestamp '2026-01-02 12:00', timestamp '2026-01-01' + '1 day', date '2026-01-01' + time '03:00', (3 || ' days')::interval
SELECT age(date '2026-03-01', date '2024-01-31'), age(timestamp '2024-01-31 10:00', timestamp '2026-03-01'), age(date '2026-03-15', date '2026-02-20')
SELECT extract(second FROM t), extract(milliseconds FROM t), extract(epoch FROM t), extract(doy FROM t), extract(quarter FROM t), extract(isoyear FROM t), extract(century FROM t), extract(decade FROM t) FROM (SELECT timestamp '2027-01-01 03:04:05.25' AS t) s
SELECT date_part('month', date '2026-05-01') / 3, date_part('second', timestamp '2026-01-01 00:00:01.5'), date_part('epoch', interval '1 year 1 month')
SELECT extract(year FROM i), extract(month FROM i), extract(day FROM i), extract(hour FROM i), extract(minute FROM i) FROM (SELECT interval '14 months 40 days 30 hours 5 minutes' AS i) s
SELECT date_trunc('quarter', timestamp '2026-05-05 10:00'), date_trunc('hour', modification_timestamp), date_trunc('year', listed_on) FROM listing_changes ORDER BY id LIMIT 1
SELECT date_bin('15 days', modification_timestamp, timestamptz '2026-01-01') FROM listing_changes ORDER BY id LIMIT 1
SELECT timestamp '2026-07-01 12:00' AT TIME ZONE 'America/New_York', timestamptz '2026-07-01 12:00Z' AT TIME ZONE 'UTC'
SELECT timestamptz '2026-07-01 12:00Z' AT TIME ZONE '+02:00'
SELECT (timestamp '2026-03-07 12:00' AT TIME ZONE 'America/New_York') + interval '1 day', (timestamp '2026-03-07 22:00' AT TIME ZONE 'America/New_York')::date
SELECT to_timestamp(1700000000), to_timestamp(1700000000.5), make_date(2026, 1, 2)
SELECT to_char(timestamp '2026-03-05 15:04:05', 'YYYY-MM-DD HH24:MI:SS'), to_char(date '2026-03-05', 'Mon DD, YY'), to_char(date '2026-03-05', 'IYYY-"W"IW Dy HH12 AM')
SELECT to_date('03/05/2026', 'MM/DD/YYYY'), to_timestamp('2026-03-05 15:04', 'YYYY-MM-DD HH24:MI')
SELECT now() - now(), current_date - current_date, now()::date = current_date
SELECT g FROM generate_series(date '2026-01-01', date '2026-03-01', interval '1 month') g
SELECT g FROM generate_series(timestamp '2026-01-31', timestamp '2026-04-30', interval '1 month') g
SELECT sum(n) / count(*), max(n) FROM generate_series(1, 4) AS t (n)

-- Text and mathematical functions.
SELECT length('é'), upper('é'), lower('É'), initcap('o''neil mc-donald 1st'), reverse('abc'), repeat('ab', 2), ascii('a'), chr(65)
SELECT substr('abcdef', 0, 3), substring('abcdef' FROM -1 FOR 4), left('abc', -1), right('abc', -1), position('c' IN 'abc'), strpos('abc', 'x')
SELECT lpad('7', 3, '0'), rpad('abc', 2), trim(both 'x' FROM 'xax'), ltrim('  a'), btrim(E'\ta '), translate('abc', 'ab', 'x'), split_part('a,b', ',', -1), replace('abc', '', 'x')
SELECT regexp_replace('a1b2', '\d', 'x'), regexp_replace('ab', '(a)(b)', '\2\1'), regexp_replace('ab', 'a', '$1'), regexp_replace('ab', 'a', '[\&]'), regexp_match('a1', '([a-z])(\d)')
SELECT substring('a12b' FROM '[0-9]+'), substring('a12b' FROM '([a-z])1'), quote_ident('a'), quote_ident('A b'), quote_ident('select')
SELECT power(2, 0.5::float8), power(2, -1), sqrt(16), exp(1), ln(10), log(100), pi(), abs(-3), sign(-3), cbrt(27)
SELECT power(1.05, 10), sqrt(2.0), ln(2.0), log(2, 8), 1.5 ^ 2
SELECT width_bucket(5, 0, 10, 5), width_bucket(-1, 0, 10, 5), width_bucket(10, 0, 10, 5), width_bucket(3, 10, 0, 5), width_bucket(0.3, 0, 1, 10)
SELECT greatest(1, NULL, 2), least('b', 'a'), nullif(1, 1), coalesce(NULL, 2), coalesce(NULL::bigint, '7') + 1

-- Arrays, JSON and the names of columns.
SELECT ARRAY[1, 2], ARRAY['a b', NULL, '', 'c"d', 'null'], '{1,2}'::bigint[], ARRAY[1.5::float8], ARRAY[date '2026-01-01']
SELECT (ARRAY[10, 20])[1], (ARRAY[10, 20])[3], cardinality(ARRAY[1, 2]), array_length(ARRAY[1], 1), array_to_string(ARRAY['a', 'b'], '-'), string_to_array('a,b', ',')
SELECT (ARRAY[10, 20])[-1], 'a' = ANY(string_to_array('a,b', ','))
SELECT unnest(ARRAY[1, 2]) ORDER BY 1
SELECT id, id, zip AS id, 1, 1, count(*), count(*) FROM listing_changes GROUP BY 1, 3 ORDER BY 1 LIMIT 1
SELECT a.zip, b.zip, a.* FROM (SELECT 1 AS zip) a, (SELECT 2 AS zip) b
SELECT 1, 1 UNION ALL SELECT 2, 2 ORDER BY 1
SELECT (SELECT max(zip) FROM listing_changes), EXISTS (SELECT 1), zip::text, 1::int, CASE WHEN true THEN 1 ELSE list_price END FROM listing_changes ORDER BY id LIMIT 1
SELECT zip::int FROM listing_changes ORDER BY zip, id DESC LIMIT 1
SELECT list_price::text FROM listing_changes ORDER BY list_price LIMIT 2
VALUES (1, 'a'), (2, NULL)
SELECT id FROM listing_changes ORDER BY id LIMIT ALL OFFSET 199
SELECT 1 INTERSECT SELECT 2 UNION SELECT 3
WITH RECURSIVE n (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n WHERE x < 3) SELECT sum(x) FROM n
SELECT id, (SELECT count(*) FROM listing_changes b WHERE b.close_price = a.list_price) FROM listing_changes a ORDER BY id LIMIT 3


-- Edge cases of all of the above.
SELECT '{"a": [1, {"b": "c"}]}'::json->'a'->1->>'b', '{"a": null}'::json->>'a', '{"a": 1.50}'::json->>'a'
SELECT 1 << 31
SELECT abs(-7) / 2, length('abc') / 2, sum(length('ab')) / 3, sum(strpos('ab', 'b')) / 3
SELECT sum(x) / 2 FROM (SELECT 1 AS x UNION ALL SELECT 2) t
SELECT sum(x) / 2 FROM (SELECT 5 & 3 AS x) t
SELECT sum(n) / 2 FROM (SELECT ntile(1) OVER () AS n) t
SELECT sum(lead) / 2 FROM (SELECT lead(1, 1, 3) OVER ()) t
SELECT CASE 1234567.89::float8 WHEN 1234567.89 THEN 1 END, CASE date '2026-01-02' WHEN '2026-01-02 23:00-08' THEN 1 END
SELECT 9007199254740993 = 9007199254740992.0, 9007199254740993 > 9007199254740992.5
SELECT 0.0::float8 = -0.0::float8, 'NaN'::float8 = 'NaN'::float8, 'NaN'::float8 > 1, round(-0.4::float8) = 0, ceil(-0.5::float8) >= 0
SELECT min(x), max(x) FROM (VALUES ('NaN'::float8), (1::float8)) t (x)
SELECT date_trunc('week', date '2026-03-01'), date_trunc('MONTH', now()) <= now(), date_trunc('day', timestamp '9999-12-31 01:00')
SELECT date_bin('1 hour', timestamp '2026-03-05 03:10', timestamp '2001-01-01 00:30')
SELECT timestamp '2026-03-08 02:30' AT TIME ZONE 'America/New_York'
SELECT timestamp '2026-11-01 01:30' AT TIME ZONE 'America/New_York'
SELECT date '2026-07-01' AT TIME ZONE 'America/New_York', '2026-07-01 12:00 America/New_York'::timestamptz
SELECT timezone('America/New_York', timestamptz '2026-07-01 12:00Z')
SELECT date(timestamp '2026-07-01 12:00')
SELECT to_date('2026-01-02', 'YYYY-MM-DD'), to_date('1/2/69', 'MM/DD/YY'), to_date('1/2/70', 'MM/DD/YY'), to_date('2026', 'YYYY'), to_date('20260102', 'YYYYMMDD')
SELECT to_char(date '2026-03-05', 'YYYY-"Q"Q FMMonth'), to_char(timestamp '2026-03-05 01:02:03.456', 'MS US DDD'), to_char(date '2026-03-05', 'yyyy-mm-dd')
SELECT interval '1 week', interval '1.5 years', interval '1.1 years', interval '0.5 days', interval '-1.5 days', interval '1 mon -1 day'
SELECT interval '5m', interval '1d', interval '1h', interval '1y'
SELECT time '23:00' + interval '2 hours', time '01:00' - time '03:00', extract(hour FROM time '04:05')
SELECT x FROM (VALUES (interval '1 month'), (interval '40 days'), (interval '1000 hours')) t (x) ORDER BY x
SELECT d, count(*) OVER (ORDER BY d RANGE BETWEEN interval '1 day' PRECEDING AND CURRENT ROW) FROM (VALUES (date '2026-01-01'), (date '2026-01-02')) t (d) ORDER BY 1
SELECT d, count(*) OVER (ORDER BY d RANGE BETWEEN interval '36 hours' PRECEDING AND CURRENT ROW) FROM (VALUES (date '2026-01-01'), (date '2026-01-02'), (date '2026-01-03')) t (d) ORDER BY 1
SELECT coalesce(NULL::date, timestamp '2026-01-01 10:00'), greatest(date '2026-01-01', timestamp '2026-01-01 10:00'), date '2026-01-01' < timestamp '2026-01-01 10:00'
SELECT CASE WHEN x = 0 THEN 0 ELSE 1 / x END, coalesce(1, 1 / x), x <> 0 AND 1 / x > 0 FROM (VALUES (0), (1)) t (x) ORDER BY x
SELECT CASE WHEN x = 0 THEN 0 ELSE 1.0 / x END, CASE WHEN x > 0 THEN ln(x) END FROM (VALUES (0), (1)) t (x) ORDER BY x
SELECT count(*) FROM listing_changes WHERE list_price <> original_list_price AND 100.0 / (list_price - original_list_price) < 0
SELECT string_agg(x, ',' ORDER BY x DESC), array_agg(x ORDER BY x), count(x), max(x) FROM (VALUES ('a'), (NULL), ('B')) t (x)
SELECT regr_r2(y, x), regr_slope(y, x), regr_avgx(y, x) FROM (VALUES (1, 2), (1, 3)) t (x, y)
SELECT nth_value(x, 2) OVER (ORDER BY x), last_value(x) OVER (ORDER BY x), ntile(3) OVER (ORDER BY x) FROM generate_series(1, 4) x ORDER BY x
SELECT x, grouping(x), sum(x) FROM generate_series(1, 2) x GROUP BY ROLLUP (x) ORDER BY 1
SELECT x / 2, sum(x * 1.5) FROM generate_series(1, 3) x GROUP BY GROUPING SETS ((x / 2), ()) ORDER BY 1
SELECT count(*) FROM generate_series(1, 0) x GROUP BY GROUPING SETS ((x), ())
SELECT * FROM unnest(ARRAY[1, 2]) AS u
SELECT x, x IN (SELECT NULL::int), x NOT IN (SELECT y FROM (VALUES (2), (NULL)) b (y)) FROM (VALUES (1)) a (x)
SELECT 1 AS x FROM (VALUES (1), (2)) t (x) GROUP BY x
SELECT x + 10 AS x FROM (VALUES (1), (2)) t (x) GROUP BY x HAVING x > 1
SELECT overlay('abcdef' PLACING 'x' FROM 2 FOR 3), char_length('é'), octet_length('é'), starts_with('ab', 'a'), to_hex(255), lpad('abc', -1), left('abc', 0)
SELECT split_part('a', '', 1), substr('abc', 5), substring('abc' FOR 2), repeat('a', -1), initcap('hELLO_wORLD'), rtrim('a  '), trim(leading '0' FROM '007')
SELECT substring('12345' FROM '2')
SELECT gcd(4, 6), lcm(4, 6), factorial(5), degrees(pi()), atan2(1, 1), sin(1.0), radians(180), cot(1)
SELECT true > false, NULL = NULL, NULL || 'a', 'a' < 'B', 'a ' = 'a', '10' < '9', 10 < '9'
SELECT 1 BETWEEN 0 AND 2 = true, 2 = 2 IS NULL, NOT NULL IS NULL, 1 + 2 || 'a', - 2 * 3, 2 * -3, 7 / -2, 2 - -1
SELECT 1 AS "A", 2 AS B, 3 c, (4), +5, NULL, 'x', true, current_date - current_date
SELECT 12345678901234567890 + 1, 9223372036854775808, 99999999999999999999.5 * 2, 100000000000000000000 / 1000
SELECT ARRAY[1, 2] = ARRAY[1, 2], ARRAY[1, 2] < ARRAY[1, 3], 2 = ANY(x), 3 = ANY(x), 3 <> ALL(x) FROM (SELECT ARRAY[2, NULL] AS x) t
SELECT array_agg(x)::text, (array_agg(x ORDER BY x DESC))[1] FROM (VALUES (1.5)) t (x)
SELECT format('%s-%I %%', 1.5, 'A'), current_setting('timezone')
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY x) FILTER (WHERE x > 1), mode() WITHIN GROUP (ORDER BY x DESC) FROM generate_series(1, 4) x
SELECT DISTINCT x / 2, x / 2 FROM generate_series(1, 3) x ORDER BY x / 2
SELECT extract(year FROM d), count(*) FROM (VALUES (date '2026-01-01')) t (d) GROUP BY extract(year FROM d) ORDER BY extract(year FROM d)
SELECT d::text, count(*) FROM (VALUES (date '2026-01-01')) t (d) GROUP BY d ORDER BY t.d
SELECT x FROM generate_series(1, 3) x ORDER BY x LIMIT 1 + 1 OFFSET NULL
SELECT -2 ^ 2, -(2 ^ 2), -2 ^ 2 ^ 1, 1 - 2 ^ 2
SELECT x <> 0 AND 1.0 / x > 0, x = 0 OR 1 / x::float8 > 0, x > 0 AND x < 5 AND ln(x) >= 0 FROM (VALUES (0), (1), (1), (NULL)) t (x) ORDER BY x
SELECT count(*) FROM generate_series(0, 9) x WHERE x > 0 AND 10.0 / x > 2
SELECT x FROM generate_series(0, 9) x GROUP BY x HAVING sum(x) > 0 AND 10 / sum(x) > 4 ORDER BY 1
SELECT x % 2, sum(x) AS x FROM generate_series(1, 5) x GROUP BY 1 ORDER BY sum(x) DESC
SELECT 'a' ILIKE 'A', 'ab' ~* 'A', 'a1' ~ '[[:digit:]]', 'a' NOT SIMILAR TO '(a|b)*', regexp_replace('ab', '(a)', '\\1'), regexp_replace('aAa', 'a', 'x', 'gi')
SELECT 1 << 4, 1::bigint << 40, 256 >> 2
SELECT sum(x) OVER (ORDER BY x RANGE 1 PRECEDING), avg(x) OVER (ORDER BY x ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING), sum(x * 0.5) OVER (ORDER BY x ROWS 1 PRECEDING) FROM generate_series(1, 3) x ORDER BY x
SELECT x, sum(x) OVER (ORDER BY x * 1.5 RANGE 2 PRECEDING) FROM generate_series(1, 3) x ORDER BY x
SELECT date_part('year', d)::int || '-' || lpad(extract(month FROM d)::text, 2, '0'), make_date(extract(year FROM d)::int, 1, 1), to_timestamp(extract(epoch FROM d)) FROM (VALUES (date '2026-03-01')) t (d)
SELECT date '2026-01-02' - interval '1' day * 2, now() - interval '1 day' < current_date + 1, current_timestamp::date - current_date
SELECT corr(x * 1.5, x / 2.0), stddev(x::float8), regr_slope(x / 3.0, x) FROM generate_series(1, 3) x
SELECT timestamptz '9999-12-31' > date '2026-01-01'
SELECT 1 + 2 + 3 + 4 + 5 + 6 + 7 + 8 + 9 + 10 - 11 + 0.5 + x * 2 - x / 2.0 + NULLIF(x, 1) FROM generate_series(1, 2) x ORDER BY x
SELECT ('{"a": {"b": 2}}'::json->'a'->'b')::text, '{"a": 1}'::json->'b' IS NULL
SELECT s.id, p.id FROM listing_sales s, LATERAL (SELECT id FROM listing_sales t WHERE t.zip=s.zip ORDER BY close_price DESC, id LIMIT 1) p ORDER BY 1 LIMIT 1
SELECT x FROM (VALUES (1), (1), (1)) a (x) EXCEPT ALL SELECT 1
SELECT x FROM (VALUES (1), (1), (1)) a (x) INTERSECT ALL SELECT 1
SELECT x FROM (VALUES (1)) a (x) RIGHT JOIN (VALUES (3)) b (x) USING (x)
SELECT to_char(date '2026-05-04', 'Day, Month DD'), date '2026-02-01' + interval '1 month - 1 day', timestamptz '2026-07-01 12:00Z' AT TIME ZONE 'PST', timestamp '2026-01-01 12:00' AT TIME ZONE 'EDT'
SELECT percentile_cont(ARRAY[0.25, 0.5]) WITHIN GROUP (ORDER BY close_price) FROM listing_changes GROUP BY standard_status ORDER BY standard_status
WITH m AS MATERIALIZED (SELECT now() AS t) SELECT count(*) FROM m JOIN listing_changes ON changed_at < t AND t < timestamptz '9999-01-01'

-- expect: both fail
SELECT list_price * list_price * list_price * list_price FROM listing_changes
SELECT 2147483647 + 1
SELECT 9223372036854775807 + 1
SELECT -9223372036854775807 - 2
SELECT abs(-9223372036854775807 - 1)
SELECT -x FROM (SELECT -9223372036854775807 - list_price / list_price AS x FROM listing_changes) t
SELECT 3000000000::int
SELECT 1e10::float8::int
SELECT 'NaN'::float8::int
SELECT '1.5'::int
SELECT 1000::numeric(3, 1)
SELECT 1 / 0
SELECT 1.0 / 0
SELECT living_area / 0 FROM listing_changes
SELECT 1e308::float8 * 10
SELECT sqrt(-1)
SELECT ln(0)
SELECT power(-8, 0.5::float8)
SELECT exp(1000)
SELECT acos(2)
SELECT '2026-02-30'::date
SELECT 20260102::date
SELECT date '2026-01-01'::int
SELECT count(*) FROM listing_changes WHERE list_price > '1.5'
SELECT extract(hour FROM date '2026-01-01')
SELECT substr('abc', 1, -1)
SELECT 'x'::json
SELECT (SELECT id FROM listing_changes)
SELECT 1 + 2 + 3 + 4 + 5 + 6 + 7 + 8 + 9 + 10 + 11 + 2147483600
COPY (SELECT 1) TO STDOUT (FORMAT nothing)
SELECT make_date(2026, 2, 30)
SELECT 1_000, 0x10

-- expect: fails
SELECT count(*) FROM listing_changes TABLESAMPLE BERNOULLI (0)
SELECT * FROM generate_series(5, 6) WITH ORDINALITY t
SELECT to_char(close_price,'FM999,999,999') FROM listing_sales ORDER BY id LIMIT 1
SELECT 1 << 40, 1::bigint << 40, 256 >> 2, ~5
SELECT date_trunc('decade', timestamp '2026-03-05')
SELECT to_char(interval '90 minutes', 'HH24:MI')
SELECT 'a' ILIKE 'A', 'a%' LIKE 'a#%' ESCAPE '#', 'ab' ~* 'A', 'a1' ~ '[[:digit:]]', 'a' NOT SIMILAR TO '(a|b)*'

-- expect: warns
WITH t AS (SELECT id, random() r FROM listing_changes) SELECT count(*) FROM t a JOIN t b ON a.id = b.id AND a.r = b.r
SELECT to_hex(-1)
SELECT '{"0": 1}'::json->>0
SELECT regr_count(x, y), regr_r2(x, y), covar_pop(x, y), covar_samp(x, y), regr_intercept(x, y), corr(x, y) FROM (VALUES (1, 2), (1, 3)) t (x, y)
SELECT '{"a": 1000}'::jsonb->'a' > '999'
SELECT (1, NULL) = (1, NULL)
SELECT stddev(list_price), variance(list_price), stddev_pop(living_area), var_pop(list_price) FROM listing_changes
SELECT stddev(living_area), corr(living_area, list_price) FROM listing_changes WHERE id = 'L001'
SELECT 'a b' ~ 'a\b', E'a\nb' ~ 'a.b'
SELECT '{"b":1,"a":2}'::jsonb
SELECT count(*) FROM listing_changes WHERE zip = 98103
SELECT lag(x, 1, 0.5) OVER (ORDER BY x) FROM (VALUES (1), (2)) t (x)
SELECT x FROM (VALUES (1.5::float8), (1234567.89)) t (x)
SELECT 1234567.89::float8 IN (SELECT 1234567.89), 0.1::float8 = ANY(SELECT 0.1)
SELECT timestamptz '2026-07-01 12:00Z' AT TIME ZONE 'EST', timestamptz '2026-07-01 12:00Z' AT TIME ZONE 'CET'
SELECT interval '1.5' day, interval '90' minute
SELECT count(DISTINCT x) FROM (VALUES (interval '1 day'), (interval '24 hours')) t (x)
SELECT * FROM generate_series(1, 2)
SELECT * FROM (VALUES (1, 2)) a (x, y) FULL JOIN (VALUES (3, 4)) b (x, z) USING (x) ORDER BY 1
SELECT * FROM (VALUES (2, 1)) a (y, x) JOIN (VALUES (1, 4)) b (x, z) USING (x)
SELECT -x AS x FROM (VALUES (1), (2)) t (x) ORDER BY x + 0
SELECT 1 UNION ALL SELECT '2' ORDER BY 1
SELECT regexp_replace('aAa', 'a', 'x', 'gi'), regexp_replace('ab', '(a)', '\\1'), regexp_count('aaa', 'a'), regexp_like('a', 'A', 'i'), regexp_match('a', 'b'), regexp_match('ab', '(x)?(b)')
SELECT (1, 'a'), ROW(1, 2)
SELECT sum(x), avg(x) FROM (VALUES (0.1::real), (0.2::real)) t (x)

-- expect: other trailing zeros
SELECT coalesce(x, 0), CASE WHEN x > 1 THEN 1.25 ELSE 0.5 END FROM (VALUES (1.5), (NULL)) t (x)
SELECT nullif(1, 1.5), nullif(2.0, 2), greatest(1, 2.5), coalesce(NULL, 1, 2.5) / 2

-- expect: differs
-- docs/reference/sql.md lists each of these among the differences without a warning.
SELECT round(x), count(*) FROM (VALUES (-0.2::float8), (0.2::float8)) t (x) GROUP BY 1 ORDER BY 2
SELECT 1 / 3.0 / 1e12, 1e-15 * 1e-10, exp(-40.0)
