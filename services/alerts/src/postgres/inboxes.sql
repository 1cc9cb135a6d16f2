-- What format 5 adds. It rewrites no table, and replicas of earlier formats can keep running. Each
-- paragraph is a transaction of its own that can be repeated, and the format is raised last.

-- A search has a row while it has matches. `recent` is appended to, and folded into `older` before
-- it would leave the row. `due` is only the earliest possible time until `is_scheduled`, and NULL
-- while the search's digest will send the matches.
CREATE TABLE IF NOT EXISTS inboxes (
    search bigint PRIMARY KEY,
    due bigint,
    claimed_until timestamptz NOT NULL DEFAULT 'epoch',
    overflow bigint NOT NULL DEFAULT 0,
    is_scheduled boolean NOT NULL DEFAULT false,
    older bytea NOT NULL DEFAULT '',
    recent bytea NOT NULL DEFAULT ''
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 10000);
CREATE INDEX IF NOT EXISTS inboxes_due_idx ON inboxes (due);
ALTER TABLE inboxes ALTER older SET STORAGE EXTERNAL;

-- The packed recent homes. `homes` has only those that an earlier release has added since.
ALTER TABLE schedules ADD IF NOT EXISTS shown bytea;

-- The time of the email, which decides what a search forgets first.
ALTER TABLE reported ADD IF NOT EXISTS at bigint;

-- Replaces `claimed_until`, which is then infinite so that an earlier release never sends a draft.
ALTER TABLE outbox ADD IF NOT EXISTS held_until timestamptz;

-- `token` with the era of its position, which earlier releases cannot decode.
ALTER TABLE positions ADD IF NOT EXISTS marked text;

UPDATE metadata SET json = '5' WHERE key = 'format' AND json = '4';
