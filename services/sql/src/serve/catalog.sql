-- pg_namespace
SELECT *, 10 AS nspowner, $NONE AS nspacl
FROM (VALUES (11, 'pg_catalog'), (2200, 'public')) AS t (oid, nspname)
-- pg_class
SELECT *, 2200 AS relnamespace, 10 AS relowner, 0 AS relam, 'p' AS relpersistence,
  false AS relispartition, 0 AS reltype, 0 AS reloftype, 0 AS reltablespace, 0 AS reltoastrelid,
  0 AS relchecks, 0 AS relpages, -1.0 AS reltuples, 'd' AS relreplident, false AS relhasindex,
  false AS relhasrules, false AS relhastriggers, false AS relhassubclass, false AS relrowsecurity,
  false AS relforcerowsecurity, true AS relispopulated, '{platbook=r/platbook}' AS relacl,
  $NONE AS reloptions, $NONE AS relpartbound
FROM (VALUES $TABLES) AS t (oid, relname, relkind)
-- pg_tables
SELECT 'public' AS schemaname, tablename, 'platbook' AS tableowner
FROM (VALUES $TABLES) AS t (oid, tablename, kind) WHERE kind = 'r'
-- pg_views
SELECT 'public' AS schemaname, viewname, 'platbook' AS viewowner
FROM (VALUES $TABLES) AS t (oid, viewname, kind) WHERE kind = 'v'
-- pg_stat_user_tables
SELECT relid, 'public' AS schemaname, relname, CAST(NULL AS BIGINT) AS n_live_tup
FROM (VALUES $TABLES) AS t (relid, relname, kind) WHERE kind = 'r'
-- pg_attribute
SELECT attrelid, attnum, attname, atttypid, false AS attnotnull, false AS attisdropped,
  false AS atthasdef, -1 AS atttypmod, -1 AS attlen, '' AS attidentity, '' AS attgenerated,
  0 AS attcollation, 0 AS attndims, 0 AS attinhcount, true AS attislocal, 'p' AS attstorage,
  '' AS attcompression, -1 AS attstattarget, $NONE AS attacl, $NONE AS attoptions,
  $NONE AS attfdwoptions
FROM (VALUES $COLUMNS) AS t (attrelid, relname, attnum, attname, atttypid, typname)
-- pg_type
SELECT *, 11 AS typnamespace, 10 AS typowner, 'b' AS typtype, 0 AS typbasetype, 0 AS typrelid,
  -1 AS typtypmod, false AS typnotnull, ',' AS typdelim, 0 AS typcollation, $NONE AS typdefault,
  CASE typname WHEN 'name' THEN 64 ELSE -1 END AS typlen,
  CASE WHEN typelem > 0 THEN 'array_in' ELSE typname || 'in' END AS typinput,
  CASE WHEN typelem > 0 THEN 'A' WHEN typname = 'bool' THEN 'B' WHEN typname = 'interval' THEN 'T'
    WHEN typname ~ '^(int|float|numeric|oid)' THEN 'N' WHEN typname ~ '^(date|time)' THEN 'D'
    WHEN typname ~ '^json' THEN 'U' ELSE 'S' END AS typcategory
FROM (VALUES $TYPES) AS t (oid, typname, typelem, typarray)
-- pg_database
SELECT 1 AS oid, current_database() AS datname, true AS datallowconn, false AS datistemplate,
  10 AS datdba, 6 AS encoding, 'C' AS datcollate, 'C.UTF-8' AS datctype, 'c' AS datlocprovider,
  -1 AS datconnlimit, 0 AS dattablespace, $NONE AS daticulocale, $NONE AS datacl
-- pg_roles
SELECT 10 AS oid, 'platbook' AS rolname, false AS rolsuper, true AS rolcanlogin
-- pg_settings
SELECT * FROM (VALUES ('max_index_keys', '32'), ('default_transaction_isolation', 'read committed'))
  AS t (name, setting)
-- pg_get_keywords
SELECT * FROM (VALUES $KEYWORDS) AS t (word)
-- pg_information.schemata
SELECT current_database() AS catalog_name, 'public' AS schema_name, 'platbook' AS schema_owner
-- pg_information.tables
SELECT current_database() AS table_catalog, 'public' AS table_schema, table_name,
  CASE kind WHEN 'v' THEN 'VIEW' ELSE 'BASE TABLE' END AS table_type
FROM (VALUES $TABLES) AS t (oid, table_name, kind)
-- pg_information.columns
SELECT current_database() AS table_catalog, 'public' AS table_schema, table_name, column_name,
  ordinal_position, $NONE AS column_default, 'YES' AS is_nullable,
  format_type(kind, NULL) AS data_type, CAST(NULL AS INT) AS character_maximum_length,
  CAST(NULL AS INT) AS character_octet_length,
  CASE udt_name WHEN 'int8' THEN 64 WHEN 'float8' THEN 53 END AS numeric_precision,
  CASE WHEN udt_name IN ('int8', 'float8') THEN 2 END AS numeric_precision_radix,
  CASE udt_name WHEN 'int8' THEN 0 END AS numeric_scale,
  CASE udt_name WHEN 'date' THEN 0 WHEN 'timestamptz' THEN 6 END AS datetime_precision,
  $NONE AS interval_type, 'pg_catalog' AS udt_schema, udt_name, 'NO' AS is_identity,
  'NEVER' AS is_generated
FROM (VALUES $COLUMNS) AS t (oid, table_name, ordinal_position, column_name, kind, udt_name)
-- pg_information.table_constraints
SELECT '' AS constraint_schema, '' AS constraint_name, '' AS table_schema, '' AS table_name,
  '' AS constraint_type WHERE false
-- pg_information.key_column_usage
SELECT '' AS constraint_schema, '' AS constraint_name, '' AS table_schema, '' AS table_name,
  '' AS column_name, 0 AS ordinal_position WHERE false
-- pg_am
SELECT 0 AS oid, '' AS amname WHERE false
-- pg_attrdef
SELECT 0 AS oid, 0 AS adrelid, 0 AS adnum, '' AS adbin WHERE false
-- pg_collation
SELECT 0 AS oid, '' AS collname, 0 AS collnamespace WHERE false
-- pg_constraint
SELECT 0 AS oid, '' AS conname, '' AS contype, 0 AS conrelid, 0 AS confrelid, 0 AS conindid,
  0 AS connamespace WHERE false
-- pg_depend
SELECT 0 AS classid, 0 AS objid, 0 AS objsubid, 0 AS refclassid, 0 AS refobjid, 0 AS refobjsubid,
  '' AS deptype WHERE false
-- pg_description
SELECT 0 AS objoid, 0 AS classoid, 0 AS objsubid, '' AS description WHERE false
-- pg_enum
SELECT 0 AS oid, 0 AS enumtypid, '' AS enumlabel, 0 AS enumsortorder WHERE false
-- pg_extension
SELECT 0 AS oid, '' AS extname, '' AS extversion WHERE false
-- pg_foreign_table
SELECT 0 AS ftrelid, 0 AS ftserver WHERE false
-- pg_index
SELECT 0 AS indexrelid, 0 AS indrelid, false AS indisprimary, false AS indisunique WHERE false
-- pg_inherits
SELECT 0 AS inhrelid, 0 AS inhparent, 0 AS inhseqno WHERE false
-- pg_matviews
SELECT '' AS schemaname, '' AS matviewname WHERE false
-- pg_opclass
SELECT 0 AS oid, '' AS opcname WHERE false
-- pg_policy
SELECT 0 AS oid, '' AS polname, 0 AS polrelid WHERE false
-- pg_proc
SELECT 0 AS oid, '' AS proname, 0 AS pronamespace WHERE false
-- pg_publication
SELECT 0 AS oid, '' AS pubname WHERE false
-- pg_rewrite
SELECT 0 AS oid, '' AS rulename, 0 AS ev_class WHERE false
-- pg_sequence
SELECT 0 AS seqrelid WHERE false
-- pg_statistic_ext
SELECT 0 AS oid, '' AS stxname, 0 AS stxrelid WHERE false
-- pg_tablespace
SELECT 0 AS oid, '' AS spcname WHERE false
-- pg_trigger
SELECT 0 AS oid, '' AS tgname, 0 AS tgrelid WHERE false
