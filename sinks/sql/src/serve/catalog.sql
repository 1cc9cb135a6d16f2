-- pg_namespace
SELECT *, 10 AS nspowner FROM (VALUES (11, 'pg_catalog'), (2200, 'public')) AS t (oid, nspname)
-- pg_class
SELECT *, 2200 AS relnamespace, 10 AS relowner, 0 AS relam, 'p' AS relpersistence,
  false AS relispartition
FROM (VALUES $TABLES) AS t (oid, relname, relkind)
-- pg_tables
SELECT 'public' AS schemaname, tablename, 'platbook' AS tableowner
FROM (VALUES $TABLES) AS t (oid, tablename, kind) WHERE kind = 'r'
-- pg_attribute
SELECT *, false AS attnotnull, false AS attisdropped, false AS atthasdef, -1 AS atttypmod,
  -1 AS attlen, '' AS attidentity, '' AS attgenerated
FROM (VALUES $COLUMNS) AS t (attrelid, attnum, attname, atttypid)
-- pg_type
SELECT *, 11 AS typnamespace, 'b' AS typtype, 0 AS typarray, 0 AS typelem, 0 AS typbasetype,
  -1 AS typtypmod, false AS typnotnull, ',' AS typdelim,
  CASE typname WHEN 'name' THEN 64 ELSE -1 END AS typlen
FROM (VALUES $TYPES) AS t (oid, typname)
-- pg_database
SELECT 1 AS oid, current_database() AS datname, true AS datallowconn, false AS datistemplate
-- pg_settings
SELECT * FROM (VALUES ('max_index_keys', '32'), ('default_transaction_isolation', 'read committed'))
  AS t (name, setting)
-- pg_am
SELECT 0 AS oid, '' AS amname WHERE false
-- pg_attrdef
SELECT 0 AS adrelid, 0 AS adnum, '' AS adbin WHERE false
-- pg_description
SELECT 0 AS objoid, 0 AS classoid, 0 AS objsubid, '' AS description WHERE false
