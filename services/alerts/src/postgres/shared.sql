-- What format 4 adds. It rewrites no table, and replicas of earlier formats can keep running.
UPDATE metadata SET json = '4' WHERE key = 'format';

-- A leader of format 4 copies its term here. An earlier release can then never lead again.
ALTER TABLE lease ADD witness bigint CONSTRAINT upgrade_this_replica CHECK (witness = term);

-- `owner` queued the row. `more` has the transitions that other members inserted concurrently.
ALTER TABLE transitions ADD owner bigint, ADD more text;

-- The name of the replicas' consumer group.
CREATE TABLE deployment (name text PRIMARY KEY);
INSERT INTO deployment VALUES ('alerts-' || left(md5(random()::text || clock_timestamp()), 8));

-- While this table has rows, they replace the position in `metadata`. `version` is as in `stream`.
CREATE TABLE positions (
    shard bigint PRIMARY KEY,
    token text NOT NULL,
    resolved bigint NOT NULL DEFAULT 0,
    owner bigint,
    version bigint,
    seen timestamptz NOT NULL DEFAULT now()
) WITH (fillfactor = 10);

-- Batches that have left `transitions`, and how far each has been compared with the searches.
CREATE TABLE evaluations (
    id bigint PRIMARY KEY,
    owner bigint,
    claimed_until timestamptz NOT NULL DEFAULT 'epoch',
    cursor text NOT NULL,
    json text NOT NULL
);
ALTER TABLE evaluations ALTER json SET STORAGE EXTERNAL;

-- The leader moves the rows of `buckets` to the next two tables.
CREATE TABLE instant_index (
    bucket bigint,
    search bigint,
    min_price integer NOT NULL,
    max_price integer NOT NULL,
    min_beds smallint NOT NULL,
    max_beds smallint NOT NULL,
    conditions text,
    PRIMARY KEY (bucket, search) INCLUDE (min_price, max_price, min_beds, max_beds, conditions)
) WITH (autovacuum_vacuum_scale_factor = 0.01);

CREATE TABLE digest_index (bucket bigint, search bigint, PRIMARY KEY (bucket, search));

-- Orders the events in `histories` and the cursors in `digests`.
CREATE SEQUENCE stamps;

-- The next email covers the events after `since`. If the search has stopped being an active digest,
-- it ends at `until` and is the last one.
CREATE TABLE digests (
    search bigint PRIMARY KEY,
    due bigint NOT NULL,
    since bigint NOT NULL DEFAULT nextval('stamps'),
    since_time timestamptz NOT NULL DEFAULT now(),
    until bigint,
    claimed_until timestamptz NOT NULL DEFAULT 'epoch'
) WITH (fillfactor = 90, autovacuum_vacuum_scale_factor = 0.01);
CREATE INDEX ON digests (due);
CREATE INDEX ON digests (since_time);

CREATE TABLE histories (
    listing text COLLATE "C" PRIMARY KEY,
    stamp bigint NOT NULL DEFAULT 0,
    written timestamptz NOT NULL DEFAULT date_trunc('hour', now()),
    events bytea
) WITH (fillfactor = 80);
CREATE INDEX ON histories (written);

CREATE TABLE history_places (bucket bigint, listing text COLLATE "C", PRIMARY KEY (bucket, listing));

-- The delivery log, and the text of its emails. `slot` is a period of three days, modulo 13. Reusing
-- partitions keeps the schema constant, which logical replication needs.
CREATE TABLE log_entries (
    id bigint,
    at bigint NOT NULL,
    slot smallint,
    user_hash bytea,
    packed bytea NOT NULL,
    PRIMARY KEY (user_hash, slot, id)
) PARTITION BY LIST (slot);
CREATE TABLE log_texts (LIKE log_entries INCLUDING ALL) PARTITION BY LIST (slot);
DO $$ BEGIN
    FOR slot IN 0..12 LOOP
        EXECUTE format('CREATE TABLE log_entries_%1$s PARTITION OF log_entries FOR VALUES IN (%1$s)', slot);
        EXECUTE format('CREATE TABLE log_texts_%1$s PARTITION OF log_texts FOR VALUES IN (%1$s)', slot);
    END LOOP;
END $$;
