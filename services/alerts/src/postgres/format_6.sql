-- What format 6 adds. It rewrites no table, and replicas of earlier formats can keep running. Each
-- paragraph is a transaction of its own that can be repeated, and the format is raised last.

-- The listings of the homes that users have worked on. `parcel` and `address` are lookup keys.
CREATE TABLE IF NOT EXISTS home_listings (
    listing text COLLATE "C" PRIMARY KEY,
    revision bigint NOT NULL,
    parcel bigint,
    address bigint,
    json text NOT NULL
) WITH (fillfactor = 90);
CREATE INDEX IF NOT EXISTS home_listings_parcel_idx ON home_listings (parcel);
CREATE INDEX IF NOT EXISTS home_listings_address_idx ON home_listings (address);

UPDATE metadata SET json = '6' WHERE key = 'format' AND json = '5';
