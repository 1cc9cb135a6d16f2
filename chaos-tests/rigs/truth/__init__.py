"""Compares the answers of the whole product with a simulated market.

- `listing` defines the records, and `market` decides what happens to each home.
- `delivery` turns the market's changes into messages, and delays and repeats them.
- `oracle` and `news` compute the correct answers and emails from the market.
- `site` runs the processes, and `feed` sends them the messages.
- `present`, `history` and `emails` ask the product, and record the differences in a `report`.
- `relistings` checks the exact emails about relisted homes, and after an outage of the relay.
- `recovery` lets the warehouse follow a restored cluster, and then leaves a gap.
- `past` imports the first weeks from an archive, and continues them with a feed.
- `backups` restores what the doctor calls backed up.
- `scenario` is the sequence of deliveries, faults and checks of most seeds.
- `daily` is that of the others, which use `sources` and change the feed's `shapes`.
- `weekly` follows some seeds, and loads their market from weekly exports.

The modules of the first three items do not contact the product, and none imports its code or client.
The oracle has no rule for ordering messages or for inferring events from versions: the market
records what it did, and every message names the change that it carries.
"""
