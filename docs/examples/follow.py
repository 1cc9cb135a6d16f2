#!/usr/bin/env python3
"""follow.py http://127.0.0.1:8080 prices.db: mirrors all prices in SQLite, and resumes after a restart."""
import http.client, json, sqlite3, sys, time, urllib.error, urllib.request
router, db = sys.argv[1], sqlite3.connect(sys.argv[2])
db.executescript("""CREATE TABLE IF NOT EXISTS prices (zip, id, price, PRIMARY KEY (zip, id));
                    CREATE TABLE IF NOT EXISTS position AS SELECT 'beginning' AS token""")
def apply(event: dict) -> None:
    if event.get("op") == "upsert":
        db.execute("REPLACE INTO prices VALUES (?, ?, json_extract(?, '$.ListPrice'))",
                   (event["zip"], event["id"], json.dumps(event["listing"])))
    elif event.get("op") == "delete":
        db.execute("DELETE FROM prices WHERE zip = :zip AND id = :id", event)
    elif event.get("control") == "resync-begin":
        db.execute("DELETE FROM prices")
    if "token" in event:  # The prices and their resume token are committed together.
        db.execute("UPDATE position SET token = :token", event)
        db.commit()
while True:
    (token,) = db.execute("SELECT token FROM position").fetchone()
    try:
        for line in urllib.request.urlopen(f"{router}/v1/changes?fields=ListPrice&from={token}", timeout=60):
            apply(json.loads(line))
    except (OSError, http.client.HTTPException, json.JSONDecodeError) as error:
        if isinstance(error, urllib.error.HTTPError) and error.code < 500 and error.code != 429:
            if "resync" not in (problem := json.load(error)):
                sys.exit(f"{error}: {problem['detail']}")
            apply({"token": problem["resync"]})  # The position has expired: start a new snapshot.
        print(f"reconnecting: {error}", file=sys.stderr)
    db.rollback()  # The events after the last token will be delivered again.
    time.sleep(1)
