"""The deliveries, faults and checks of one seed."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random

from . import feed, history, oracle, present, shapes
from .backups import Rehearsal
from .delivery import OLD_EXPORT_AGE, Message, Schedule, export
from .emails import Subscriber
from .listing import DAY, MINUTE, Listing, midnight, now
from .market import Change, Market
from .news import News
from .past import Past
from .recovery import Recovery
from .relistings import Relistings
from .report import Report
from .site import TIMEOUT_S, WAREHOUSE, WRITER, Site

HTTP_SHARE = 0.05
# After this many unchanged listings, the ingester forwards digests instead of bodies. The late
# versions that follow the reload must survive that.
RELOAD_MESSAGES = 1_600


class Scenario:
    def __init__(self, seed: int, site: Site, report: Report) -> None:
        self.seed = seed
        # These are costly, so they take turns. Seed 1, which `make test-long` runs, has none.
        self.nodes = 3 if seed % 5 == 2 else 1
        self.has_long_reload = seed % 5 == 3
        self.awaits_round = seed % 5 == 4
        self.has_two_members = seed % 5 == 0
        self.site = site
        self.report = report
        self.random = Random(f"scenario {seed}")
        self.market = Market(seed, end=midnight(now() - MINUTE))
        self.schedule = Schedule(self.market, seed)
        # The batch before which a shard is split.
        self.split = Random(f"split {seed}").randrange(len(self.schedule.batches))
        self.queue = feed.Queue(site, seed)
        self.select = history.platbook_sql(site)
        self.received: list[Message] = []
        self.news = News([])
        # What the store had at the end of each stage, by the time of that end.
        self.stored: dict[int, list[Listing]] = {}

    def run(self) -> None:
        faults = ["--seed", str(self.seed), "--shuffle", "40", "--duplicate", "0.03", "--resurrect", "0.03"]
        # The warehouse has a round every 60 commits.
        self.site.start(self.nodes, shards=3 - self.seed % 2, commit_seconds=1 if self.awaits_round else 5,
                        queue_faults=faults)
        if self.has_two_members:
            self.site.serve("warehouse-2", "warehouse", *WAREHOUSE, "--member", "second", "--every", "2", *self.site.store)
        self.writers = [name for name in self.site.servers if name.startswith("warehouse")]
        batches = len(self.schedule.batches)
        working = [number for number in range(batches) if number != self.schedule.outage]
        victims = {name: self.random.choice(working) for name in self.site.servers if name != "queue"}
        self.trade("first half", range(batches // 2), victims)
        self.trade("second half", range(batches // 2, batches), victims)
        self.deliver_stragglers()
        replayable = list(self.received)
        self.reload_and_forget()
        self.report.compare("feed watch", [], shapes.warnings(self.site, "ingest"))
        self.report.stage = "backtest"
        history.check_function(self.report, self.select, "listings_known_at", self.stored)
        halfway = min(self.stored)
        Recovery(self.site, self.report, self.market, self.seed).run(halfway, self.stored[halfway], replayable)
        Past(self.site, self.report, self.market, self.seed).run(replayable)
        self.restore()
        Relistings(self.site, self.report, self.market).run()

    def trade(self, stage: str, batches: range, victims: dict[str, int]) -> None:
        """Delivers some batches. `victims` has the batch during which each process is killed."""
        with self.stage(stage):
            for number in batches:
                messages = self.schedule.batches[number]
                if number == self.split:
                    self.site.wait_ready()
                    self.site.run("cluster", "split", "1", *self.site.store)
                if number == self.schedule.outage:
                    self.deliver_backlog(messages)
                else:
                    self.deliver(messages, [name for name, due in victims.items() if due == number])
        self.stop_writers()
        self.catch_up()
        self.site.restart(*self.writers)
        # Until its original arrives, only a repeat says when a change happened.
        originals = {message.change for message in self.received if message.is_original}
        unsettled = {change.id for change in self.known() if change not in originals}
        history.Tables(self.report, self.select, self.known()).check_intervals(unsettled)

    def deliver_stragglers(self) -> None:
        """Delivers versions that are up to five weeks late, after which the history is complete."""
        with self.stage("late versions"), self.unchanged_present():
            copy = export(self.market.changes, self.market.end, self.market.end)
            self.deliver(copy * (RELOAD_MESSAGES // len(copy) if self.has_long_reload else 1))
            self.deliver(self.schedule.stragglers[::2])
            victims = ["node-1", "warehouse", self.random.choice(["router", "ingest"])]
            self.deliver(self.schedule.stragglers[1::2], victims)
        assert set(self.known()) == set(self.market.changes)
        self.site.kill("search", "alerts")
        if self.awaits_round:
            history.await_complete(self.site, now())
        self.stop_writers()
        if not self.awaits_round:
            self.catch_up()
        self.check_history(self.select)
        self.report.stage = "late versions, DuckDB"
        self.check_history(history.duck_db(self.site))

    def reload_and_forget(self) -> None:
        """Checks that copies of known versions add no row, nor do late ones of a forgotten listing."""
        self.report.stage = "reloads"
        changes = self.market.changes
        listed, cut, deleted = (Message(change, change.sent) for change in self.market.story_to_forget())
        columns = ["id", "zip", "op", "reason", "revision"]
        rows = self.select(columns, "listing_changes")
        with self.unchanged_present():
            sent = now()
            current = export(changes, sent, sent)
            old = export(changes, self.market.end - OLD_EXPORT_AGE, sent)
            feed.load(self.site, "current.ndjson", current)
            feed.load(self.site, "old.ndjson", old)
            self.deliver(current + old + self.random.sample(self.received, 50))
        self.deliver([listed])
        self.deliver([deleted])
        self.catch_up()
        self.site.run("warehouse", "forget", listed.change.id, *WAREHOUSE, "--backup", "backup")
        self.deliver([cut, listed, Message(cut.change, now())])
        self.catch_up()
        self.report.compare("listing_changes", rows, self.select(columns, "listing_changes"))
        self.report.compare("warehouse_gaps", [], self.select(["shard", "first", "last"], "warehouse_gaps"))
        self.site.run("warehouse", "verify", *WAREHOUSE, "--within", "0", *self.site.store)
        # Forgetting rebuilds the derived tables, which must give what the corrections gave.
        self.report.stage = "rebuilt, DuckDB"
        self.check_history(history.duck_db(self.site))

    def restore(self) -> None:
        self.report.stage = "restored backup"
        self.site.restart("alerts")
        self.site.serve("warehouse", *WRITER, "--off-host", "--every", "1", *self.site.store)
        for name in ("alerts", "warehouse"):
            self.site.servers[name].wait_ready()
        rehearsal = Rehearsal(self.site, self.report, self.seed)
        # A promise that comes too early shows only if every part has just changed.
        marker = self.market.list_today(now() - 1_000)
        rehearsal.save_user("buyer", self.market.zips[0], marker.id)
        self.deliver([Message(marker, marker.sent)])
        copies = rehearsal.restore(self.check_restored)
        tables = ("--warehouse", str(copies / "history"))
        self.site.run("warehouse", "compact", *tables)
        history.Tables(self.report, history.platbook_sql(self.site, tables), self.market.changes).check_intervals()
        self.report.stage = "restored backup, after files were damaged"
        rehearsal.damage_files()
        rehearsal.restore(self.check_restored)

    def check_restored(self, router: str) -> None:
        listings = oracle.listings(self.market.changes)
        present.check_store(self.report, router, self.market.zips, listings)
        # Only the restored ordering state keeps these from replacing or reviving listings.
        stage = self.report.stage
        self.report.stage = f"{stage}, old messages"
        last = oracle.latest(self.known())
        feed.post(router, [one for one in dict.fromkeys(self.received) if one.change is not last[one.change.id]])
        present.check_store(self.report, router, self.market.zips, listings)
        self.report.stage = stage

    def known(self) -> list[Change]:
        return [message.change for message in self.received]

    def deliver(self, messages: list[Message], victims: Sequence[str] = ()) -> None:
        """Sends messages, kills and restarts `victims` meanwhile, and waits until the store has them."""
        posted: list[Message] = []
        queued: list[Message] = []
        for message in messages:
            (posted if self.random.random() < HTTP_SHARE else queued).append(message)
        self.queue.send(queued)
        self.site.kill(*victims)
        self.site.restart(*victims)
        feed.post(self.site.router, posted)
        self.settle(messages)

    def deliver_backlog(self, messages: list[Message]) -> None:
        """Lets messages collect, in any order, while a process on their way is down."""
        name = self.random.choice(["ingest", "router"])
        self.site.kill(name)
        self.queue.send(self.random.sample(messages, len(messages)))
        self.site.restart(name)
        self.settle(messages)

    def settle(self, messages: list[Message]) -> None:
        self.queue.drain()
        self.received += messages
        self.news.add([message.change for message in messages])

    @contextmanager
    def stage(self, name: str) -> Iterator[None]:
        """Checks the store, search and emails after the deliveries in the block."""
        self.report.stage = name
        self.news = News(self.known())
        subscriber = Subscriber(self.site, name.replace(" ", "-"), self.market.zips)
        for home in {change.listing.home for change in self.market.changes if change.listing}:
            subscriber.watch(home)
        yield
        self.site.wait_ready()
        # The queue lowers a send time that is ahead of its own clock.
        marker = self.market.list_today(now() - 1_000)
        assert marker.listing
        subscriber.watch(marker.listing.home)
        self.deliver([Message(marker, marker.sent)])
        written = now()
        listings = oracle.listings(self.known())
        present.check_store(self.report, self.site.router, self.market.zips, listings)
        present.check_search(self.report, self.site.url("search"), self.market.zips, listings, written)
        self.stored[now()] = listings
        subscriber.check(self.report, self.news)

    @contextmanager
    def unchanged_present(self) -> Iterator[None]:
        """Checks that the deliveries in the block reach no consumer that does not ask for them."""
        _, token = present.stream(self.site.router, "now")
        yield
        self.report.compare("change stream", [], present.stream(self.site.router, token)[0])

    def stop_writers(self) -> None:
        self.site.kill("warehouse")
        # If this member were killed too, `catch_up` would wait for its session to expire.
        if self.has_two_members and (status := self.site.servers["warehouse-2"].process.stop(TIMEOUT_S)):
            raise RuntimeError(f"the second member of the warehouse exited with {status}")

    def catch_up(self) -> None:
        self.site.run(*WRITER, "--until-now", *self.site.store)

    def check_history(self, select: history.Engine) -> None:
        market = self.market
        tables = history.Tables(self.report, select, market.changes)
        # An interval includes the millisecond of its change, and not the one before.
        edge = self.random.choice(market.changes).sent
        tables.check_intervals()
        tables.check_moments([edge - 1, edge, market.start + 7 * DAY, market.end - 1, now()])
        tables.check_bodies(self.random.randrange(market.start + 7 * DAY, market.end))
        tables.check_events()
        tables.check_order()
        tables.check_statistics(market.end)
