-- What format 3 adds to schema.sql. Changing the format first makes concurrent replicas take turns.
UPDATE metadata SET json = '3' WHERE key = 'format' AND json = '2';

CREATE TABLE IF NOT EXISTS entries (
    user_id text COLLATE "C",
    kind text COLLATE "C",
    id text COLLATE "C",
    json text NOT NULL,
    PRIMARY KEY (user_id, kind, id)
);

-- Logical replication refuses changes to a table that has neither this nor a primary key.
ALTER TABLE stream REPLICA IDENTITY FULL;
ALTER TABLE sign_in_requests REPLICA IDENTITY FULL;
