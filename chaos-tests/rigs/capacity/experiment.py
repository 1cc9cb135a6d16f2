"""The steps of a scale run: load, measure each kind of work alone, run the peak, kill, verify."""

import contextlib
import math
import shutil
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from polars import col

from . import fitting, seeds
from .bracket import Bracket
from .country import Country, covering
from .deployment import Relay, client
from .mailboxes import Mailboxes
from .morning import Batch, Morning
from .progress import Progress, Step
from .results import Check, Cut, Delays, Kill, Phase, Usage, Usages, Work
from .settings import TRIAL_S
from .supervision import ARCHIVES, SINKS, Abort, Installation
from .traffic import DESTINATIONS, Traffic
from .verification import Verification

LOAD_THREADS = 4
SAMPLED_OFFERS = 1_000
# A trial may use this share of the limit on delays.
TRIAL_DELAY_SHARE = 0.6
# The changes of `measure_units` would last for at most this many periods of `--unit-seconds`.
UNIT_PERIODS = 15
# The sales whose cost and delay are measured, one at a time.
TIMED_SALES = 3
PROMPT = [name for name in SINKS if name not in ARCHIVES]


class Experiment:
    def __init__(self, site: Installation, progress: Progress) -> None:
        self.site = site
        self.progress = progress
        self.results = site.results
        self.settings = site.settings
        self.country = Country(self.settings, progress.began)
        self.traffic = Traffic(site, self.country)
        self.morning = Morning(self.traffic)
        self.sent_until: float | None = None
        self.loaded_sales = 0.0

    def run(self) -> None:
        """Measures and verifies the system, which `load` has started."""
        self.prepare_traffic()
        self.progress.note_traffic(self.site.directory)
        self.site.is_sampling_lag = True
        self.traffic.observe()
        self.measure_units()
        self.fill_digests()
        self.find_rate()
        self.run_peak()
        self.run_faults()
        self.measure_digests()
        self.site.is_sampling_lag = False
        for name, component in self.results.components.items():
            component.disk_bytes = self.site.disk_bytes(name)
        self.check_emails()
        self.check_mailboxes()
        verification = Verification(self.site, self.traffic, self.check)
        with self.phase("verify"):
            verification.verify_services()
            self.check_sales()
        Progress.discard(self.site.directory)
        with self.phase("restore"):
            verification.restore()
        self.check_memory()

    def check(self, name: str, passed: bool, detail: str) -> None:
        self.results.checks.append(Check(name, passed, detail))
        self.site.say(f"  {'ok' if passed else 'FAILED'}: {name}: {detail}")

    def usage(self) -> Usages:
        return self.site.usage() | {"rig": Usage(cpu_us=time.process_time() * 1e6)}

    def database_bytes(self) -> int:
        return self.site.query("SELECT pg_database_size('postgres')") if self.site.postgres else 0

    def waiting_searches(self) -> int:
        is_running = self.site.postgres and self.site.is_sampling_lag
        return self.site.query("SELECT count(*) FROM platbook_alerts.inboxes") if is_running else 0

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[Work]:
        """Records what the enclosed work uses."""
        self.site.say(name)
        size, waiting = self.database_bytes(), self.waiting_searches()
        self.traffic.work = work = Work()
        self.traffic.phase = name
        self.sent_until = None
        started, before = self.site.now(), self.usage()
        yield work
        ended, after = self.site.now(), self.usage()
        self.traffic.work = Work()
        work.matches = round(work.events * self.results.matches_per_cut)
        work.first_matches = max(self.waiting_searches() - waiting, 0)
        usage = {part: used.plus(before.get(part, Usage()), -1) for part, used in after.items()}
        self.results.phases[name] = Phase(
            started, round(ended - started, 2), round(ended - (self.sent_until or ended), 2), work, usage,
            self.database_bytes() - size if self.site.postgres else 0)

    def drain(self, name: str, components: list[str]) -> list[str]:
        self.sent_until = self.site.now()
        if late := self.site.drain(components):
            self.check(f"{name}: drained", False, f"still behind: {', '.join(late)}")
        return late

    def measure_acceptance(self) -> None:
        offers = self.country.offers.head(SAMPLED_OFFERS)
        pairs = accepted = candidates = matches = 0
        for part in covering(self.country.searches, offers):
            instant = part.filter(col("when") == "instant")
            pairs += len(part)
            accepted += int(part["accepts"].sum())
            candidates += len(instant)
            matches += int(instant["accepts"].sum())
        self.results.zips = len(self.country.places)
        self.results.accepted_share = round(accepted / pairs, 4)
        self.results.candidates_per_cut = round(candidates / len(offers), 1)
        self.results.matches_per_cut = round(matches / len(offers), 1)
        self.check("5 to 10% of the searches accept an offer in their place", 0.05 <= accepted / pairs <= 0.10,
                   f"{accepted / pairs:.1%}; a price cut matches {matches / len(offers):.0f} instant searches")

    def load(self) -> None:
        """Starts every process, and takes the steps of the load that an earlier run has not finished."""
        site, done = self.site, self.progress.done
        self.record()
        if "store" in done:
            site.say("start the loaded store")
            site.start_cluster()
        else:
            self.measure_acceptance()
            self.fill_store()
            self.record("store")
        if "traffic" in done:
            self.undo_traffic()
        if "searches" in done:
            site.start_database()
        else:
            self.load_searches()
            self.record("searches")
        if "services begun" in done:
            self.resume_services()
        else:
            self.record("services begun")
            with self.phase("load the services"):
                site.start_services(Relay(self.traffic.receive).url)
                for name, seconds in self.await_services().items():
                    site.component(name).first_load_seconds = seconds
        self.record("services")
        with self.phase("finish loading"):
            self.settle()
        self.loaded_sales = client.metrics(site["comps"])["comps_sales"]
        if "replica" not in done:
            self.add_replica()
            self.record("replica")

    def record(self, *steps: Step) -> None:
        self.progress.save(self.site.directory, *steps)

    def fill_store(self) -> None:
        marker = self.site.directory / "loaded"
        with self.phase("load the store"):
            self.site.start_cluster()
            # Writing the offers again undoes the changes of an earlier run.
            self.load_store(len(self.country.offers) if marker.exists() else self.settings.listings)
        if not marker.exists():
            self.site.component("nodes").first_load_seconds = self.results.phases["load the store"].seconds
            marker.write_text(f"{self.settings.listings} {self.settings.shards}")

    def undo_traffic(self) -> None:
        """Writes the offers again whose price or status an earlier attempt may have changed."""
        settings, count = self.settings, len(self.country.offers)
        if not settings.cuts and not settings.closings:
            # Offers are edited in turn, and only `measure_units` does more to them.
            edited = UNIT_PERIODS * math.ceil(settings.unit_rate * settings.unit_seconds + 1)
            count = min(count, self.country.eventful.stop + edited)
        with self.phase("undo the traffic"):
            self.load_store(count)
        self.results.notes.append("An earlier attempt sent traffic. Only its peaks of memory are kept.")
        self.progress.done.remove("traffic")
        self.record()

    def load_searches(self) -> None:
        site = self.site
        # An interrupted restore starts again.
        shutil.rmtree(site.directory / "postgres", ignore_errors=True)
        site.start_database()
        with self.phase("load the searches"):
            file = site.directory / "searches.ndjson"
            seeds.write(file, self.country, self.traffic.watchers())
            if problem := site.command("alerts-restore", "alerts", "restore", "--from", file.name,
                                       "--database", site.database):
                raise Abort(problem)
            file.unlink()
            # An aged database has statistics, and no vacuum pending that would distort a phase.
            site.query("VACUUM ANALYZE")
        site.component("PostgreSQL").first_load_seconds = self.results.phases["load the searches"].seconds

    def resume_services(self) -> None:
        if "services" not in self.progress.done:
            self.results.notes.append("The first load of the services was interrupted, so it has no figures.")
        with self.phase("resume the services"):
            self.site.start_services(Relay(self.traffic.receive).url)
            if "replica" in self.progress.done:
                self.site.add_comps()
            self.await_services()

    def add_replica(self) -> None:
        site = self.site
        # What an interrupted attempt has loaded would shorten this one.
        shutil.rmtree(site.directory / f"comps-{len(site.servers['comps'])}", ignore_errors=True)
        with self.phase("add a comps replica"):
            moment, replica = time.time(), site.add_comps()
            late = site.wait(lambda: [] if site.has_reached(replica, moment) else [replica.name],
                             self.settings.load_seconds_max)
        seconds = self.results.phases["add a comps replica"].seconds
        self.check("a new comps replica serves within ten minutes", not late and seconds <= 600, f"{seconds:.0f} s")

    def prepare_traffic(self) -> None:
        with self.phase("settle"):
            self.morning.survey()
            self.traffic.choose_probes()
            self.site.query("VACUUM ANALYZE; CHECKPOINT")
            self.settle()
        for name, component in self.results.components.items():
            # The traffic of an earlier attempt has added to the data.
            component.loaded_disk_bytes = component.loaded_disk_bytes or self.site.disk_bytes(name)

    def load_store(self, count: int) -> None:
        bodies, lock = self.country.listings(count), threading.Lock()
        sent, reported = 0, time.monotonic()

        def send() -> None:
            nonlocal sent, reported
            while not self.site.failure:
                with lock:
                    if (body := next(bodies, None)) is None:
                        return
                    sent += body.count(b"\n")
                    if time.monotonic() - reported > 60:
                        reported = time.monotonic()
                        self.site.say(f"  {sent:,} of {count:,} listings")
                self.site.post(body)

        self.traffic.together(*[send] * LOAD_THREADS)

    def await_services(self) -> dict[str, float]:
        """Returns the seconds that each took. All load at once, so their CPU time says more."""
        site, moment = self.site, time.time()
        seconds = {}
        loading = [name for name in SINKS if name in site.servers]

        def pending() -> list[str]:
            for name in set(loading) - set(site.behind(loading, moment)):
                loading.remove(name)
                seconds[name] = round(time.time() - moment, 1)
                site.say(f"  {name} is loaded")
            return loading

        if late := site.wait(pending, self.settings.load_seconds_max):
            self.check("every service loads", False, f"still behind: {', '.join(late)}")
        return seconds

    def settle(self) -> None:
        if not self.settings.is_test and (busy := self.site.wait(self.busy, self.settings.load_seconds_max / 4)):
            self.results.notes.append(f"Still busy after the phase `{self.traffic.phase}`: {', '.join(busy)}.")

    def busy(self) -> list[str]:
        """Returns the components that are still merging, fitting, deriving or dropping markets."""
        before = self.site.usage()
        self.site.pause(5)
        # A replica rests between two sweeps for its former markets, so its CPU time would not show them.
        stored = sum(client.metrics(one)["comps_stored_listings"] for one in self.site.servers["comps"])
        if stored > fitting.HOLDERS * self.settings.listings:
            return ["comps"]
        return [name for name, used in self.site.usage().items()
                if name not in ("nodes", "routers") and used.cpu_us - before[name].cpu_us > 0.2 * 5e6]

    def measure_units(self) -> None:
        traffic, settings = self.traffic, self.settings
        rate, seconds = settings.unit_rate, settings.unit_seconds

        def drain(name: str, components: list[str]) -> None:
            # An idle store takes seconds to confirm that nothing is left, and a test measures nothing.
            self.drain(name, [] if settings.is_test else components)

        with self.phase("idle"):
            self.site.pause(seconds)
        with self.phase("requests"):
            traffic.send_requests(rate / 5, seconds)
        with self.phase("ZIP reads"):
            traffic.read_zips(min(round(seconds * 2) + 1, len(self.country.places)))
        with self.phase("changes"):
            traffic.send_changes(rate, 3 * seconds)
            drain("changes", SINKS)
        with self.phase("short changes"):
            traffic.send_changes(rate, seconds, is_short=True)
            drain("short changes", SINKS)
        with self.phase("burst"):
            # It must be large, or the idle time until the archives commit would drown its cost.
            traffic.change(round(rate * seconds * (1 if settings.is_test else 8)))
            drain("burst", SINKS)
        # The cost of a match can be told from that of its email only while the searches are asleep.
        if not settings.is_production:
            # These phases have as many changes per second as `changes`, so that only the matches differ.
            with self.phase("first matches"):
                traffic.send_changes(rate, seconds, cuts=50)
                drain("first matches", ["alerts"])
            with self.phase("matches"):
                traffic.cut_again(rate, seconds, sorted(traffic.reduced))
                drain("matches", ["alerts"])
        with self.phase("emails"):
            for probe in traffic.crowded:
                traffic.cut(probe)
            self.wait_for_probes()
        with self.phase("sales"):
            delays = Delays.of([self.time_sale() for _ in range(TIMED_SALES)])
            drain("sales", ["comps"])
            self.wait_for_fits()
        self.check(f"a sale is a comparable within {settings.delay_seconds_max:g} s",
                   not delays.missing and (delays.worst or 0) <= settings.delay_seconds_max,
                   f"at most {delays.worst} s for {delays.count} sales, {delays.missing} missing")

    def time_sale(self) -> float | None:
        """Sells an offer, and returns the seconds until every replica of comps accepts it as a comparable."""
        traffic, before, started = self.traffic, set(self.traffic.sold), time.monotonic()
        traffic.change(1, closings=100)
        (number,) = traffic.sold - before
        late = self.site.wait(lambda: traffic.lacking_comparable(number), 6 * self.settings.delay_seconds_max)
        return None if late else time.monotonic() - started

    def wait_for_fits(self) -> list[str]:
        return self.site.wait(lambda: self.site.behind(["comps"], 0), self.settings.drain_seconds_max)

    def fill_digests(self) -> None:
        if self.country.cut_earlier:
            with self.phase("earlier cuts"):
                self.traffic.publish(dict.fromkeys(self.country.cut_earlier, "cut"))
                self.drain("earlier cuts", [] if self.settings.is_test else PROMPT)

    def wait_for_probes(self) -> None:
        self.site.wait(lambda: [name for name in DESTINATIONS if self.traffic.awaited(name)],
                       6 * self.settings.delay_seconds_max)

    def send(self, seconds: float, *others: threading.Thread) -> None:
        """Sends the traffic of the peak."""
        traffic, settings, factor = self.traffic, self.settings, self.results.rate_factor
        traffic.together(
            lambda: traffic.send_changes(settings.rate * factor, seconds, settings.cuts, settings.closings),
            lambda: traffic.send_events(seconds),
            lambda: traffic.send_requests(settings.requests * factor, seconds),
            # The last cuts must not meet an idle store, which is slower to confirm its time.
            lambda: traffic.send_probes(max(seconds - 10, seconds / 2)), *(thread.join for thread in others))

    def find_rate(self) -> None:
        """Scales all rates but the market's by one factor, and finds the largest at which price cuts arrive
        promptly. The share of busy cores says little, because batches shrink to use what is available."""
        settings, results = self.settings, self.results
        if not settings.trials:
            return
        burst = fitting.unit_costs(results)["change in a burst"]
        ceiling = results.cores * 1e6 / sum(used.cpu_us for used in burst.values())
        # Faster trials would sell the offers that the later phases need.
        bracket = Bracket(settings.rate, min(ceiling, 2 * settings.rate) if settings.closings else ceiling)
        for trial in range(1, settings.trials + 1):
            rate = bracket.next_rate()
            bracket.record(rate, self.run_trial(f"trial {trial}", rate))
        results.carried_rate = round(bracket.passed)
        results.rate_factor = factor = round(bracket.peak_rate() / settings.rate, 3)
        results.notes.append(bracket.describe())
        if factor < 1:
            results.notes.append(f"At the peak, changes, requests and digests ran at {factor:.0%} of their rates: "
                                 f"{settings.rate * factor:.0f} changes per second instead of {settings.rate:.0f}.")

    def run_trial(self, name: str, rate: float) -> bool:
        self.results.rate_factor = rate / self.settings.rate
        with self.phase(name) as work:
            self.send(TRIAL_S)
            self.drain(name, PROMPT)
            self.wait_for_probes()
        phase = self.results.phases[name]
        # The rig falls behind on a saturated machine, and then sends less than it should.
        sending = phase.seconds - phase.drain_seconds
        worst = max(math.inf if one.missing else one.worst or 0 for one in self.record_delays(name).values())
        self.site.say(f"  at {work.changes / sending:.0f} of {rate:.0f} changes per second, "
                      f"a price cut takes up to {worst:.1f} s")
        return sending <= 1.1 * TRIAL_S and worst <= TRIAL_DELAY_SHARE * self.settings.delay_seconds_max

    def run_peak(self) -> None:
        """The second half of the peak is in the morning."""
        seconds = self.settings.peak_seconds
        self.site.say("schedule the morning")
        # A restarted warehouse begins its round after its first commit.
        lead_s = seconds / 2 + self.settings.rounds * self.settings.commit_seconds
        batch = self.morning.schedule(self.settings.digests * self.results.rate_factor, 0.4 * seconds, lead_s)
        self.site.pause(batch.start - lead_s - time.time())
        if self.settings.rounds:
            self.site.say("start a round of the warehouse")
            self.site.start_round()
        self.traffic.rewind_events()
        with self.phase("peak") as work:
            started = time.time()
            self.send(seconds)
            if self.settings.rounds:
                self.check_round(started, batch)
            self.drain("peak", PROMPT)
            self.wait_for_probes()
        work.digests = len(batch.numbers)
        phase = self.results.phases["peak"]
        sending = phase.seconds - phase.drain_seconds
        self.check("the peak is sent on time", sending <= 1.1 * seconds + self.settings.delay_seconds_max,
                   f"{work.changes / sending:.0f} changes and {work.requests / sending:.1f} requests per second; "
                   f"{work.events} events, {work.sales} sales and {work.emails} emails in all")
        failed = sum(one.work.failed_requests for one in self.results.phases.values())
        self.check("no request fails outside the faults", not failed,
                   "; ".join([f"{failed} failed", *list(self.traffic.errors)[:2]]))
        limit = self.settings.delay_seconds_max
        for name, delays in self.record_delays("peak").items():
            self.check(f"a price cut is {name} within {limit:g} s at p99",
                       not delays.missing and delays.p99 is not None and delays.p99 <= limit,
                       f"{delays.p99} s for {delays.count} cuts, {delays.missing} missing")
        samples = [one for one in self.results.lag if one.at >= phase.started]
        for name in ["ingesters", *(name for name in SINKS if name in self.site.servers)]:
            # An archive is a commit interval behind by design, and another while it writes.
            bound = 3 * limit + (2 * self.settings.commit_seconds if name in ARCHIVES else 0)
            worst = max((one.seconds[name] for one in samples if name in one.seconds), default=None)
            self.check(f"the lag of {name} stays within {bound:g} s", worst is not None and worst <= bound,
                       f"at most {worst} s")

    def check_round(self, started: float, batch: Batch) -> None:
        times = self.site.values("warehouse", "warehouse_derived_timestamp_seconds")
        during = [at - int(started) for at in times if at >= int(started)]
        self.check("the peak includes a round of the warehouse", bool(during),
                   f"a range was last derived after {max(during):.0f} s" if during else "no range was derived")
        if batch.start < started:
            self.results.notes.append(
                f"The round delayed the peak until {started - batch.start:.0f} s after the first digests.")

    def record_delays(self, phase: str) -> dict[str, Delays]:
        probes = [probe for probe in self.traffic.probes if probe.phase == phase]
        self.results.cuts += [Cut(phase, round(probe.sent - self.site.started, 2),
                                  {name: round(delay, 2) for name, delay in probe.delays.items()}) for probe in probes]
        self.results.delays[phase] = {
            name: Delays.of([probe.delays.get(name) for probe in probes]) for name in DESTINATIONS}
        return self.results.delays[phase]

    def run_faults(self) -> None:
        site, settings = self.site, self.settings
        victims = [site[name] for name in ["nodes", "routers", "ingesters", *SINKS] if name in site.servers]

        def strike(turn: int) -> None:
            site.pause(0.5 + turn * settings.kill_gap_seconds)
            site.say(f"  kill {victims[turn].name}")
            self.results.kills.append(Kill(site.now(), victims[turn].name))
            site.kill(victims[turn])
            site.pause(settings.down_seconds)
            site.restart(victims[turn])

        def strike_all() -> None:
            with ThreadPoolExecutor(len(victims)) as pool:
                list(pool.map(strike, range(len(victims))))

        with self.phase("faults"):
            seconds = min((len(victims) - 1) * settings.kill_gap_seconds + 2 * settings.down_seconds,
                          settings.faults_seconds)
            self.send(seconds, site.background(strike_all))
            late = self.drain("faults", SINKS)
            down = site.wait(lambda: [one.name for one in victims if not site.is_ready(one)],
                             settings.drain_seconds_max)
            self.wait_for_probes()
        self.check("every service recovers and drains after the kills", not late and not down,
                   ", ".join(late + down) or f"in {self.results.phases['faults'].drain_seconds:.0f} s")
        missing = {name: delays.missing for name, delays in self.record_delays("faults").items()}
        self.check("every price cut arrives despite the kills", not any(missing.values()), f"missing: {missing}")

    def measure_digests(self) -> None:
        """Digests that match nothing show the cost of comparing, without that of their emails."""
        self.run_digests("empty digests", matches_nothing=True)
        batch = self.run_digests("digests", matches_nothing=False)
        expected = set(map(seeds.user, self.morning.expected(batch.numbers)))
        missing = self.site.wait(lambda: sorted(expected - self.traffic.recipients.keys())[:3],
                                 6 * self.settings.delay_seconds_max)
        self.check("every digest with a price cut is sent", bool(expected) and not missing,
                   "; ".join([f"{len(expected)} of {len(batch.numbers)} digests have one",
                              *(f"none for {user}" for user in missing)]))

    def run_digests(self, name: str, matches_nothing: bool) -> Batch:
        site, settings = self.site, self.settings
        site.say(f"schedule {name}")
        # A short period at a small size would have too few places to be typical.
        rate = settings.digests if settings.is_test else settings.unit_rate
        batch = self.morning.schedule(rate, 2 * settings.unit_seconds, matches_nothing=matches_nothing)
        site.pause(batch.start - time.time() - 0.5)
        with self.phase(name) as work:
            site.pause(batch.end - time.time())
            self.sent_until = site.now()
            site.wait(lambda: self.morning.unrendered(batch), settings.drain_seconds_max)
            site.wait(site.alerts_at_work(), settings.drain_seconds_max)
        work.digests = len(batch.numbers)
        return batch

    def check_emails(self) -> None:
        sent = [probe for probe in self.traffic.probes if probe.sent]
        missing = sum(probe.watchers - len(probe.emailed) for probe in sent)
        stray = sum(len(probe.emailed) for probe in self.traffic.probes if not probe.sent)
        twice = sum(count - 1 for name, count in self.traffic.recipients.items() if name.startswith("watcher-"))
        self.check("verify alerts", not missing and not stray,
                   f"{sum(probe.watchers for probe in sent)} instant emails were due; {missing} are missing, "
                   f"{stray} had no cause, and {twice} arrived twice")

    def check_mailboxes(self) -> None:
        mailboxes = Mailboxes(self.traffic)
        if self.settings.awake:
            self.site.wait(lambda: mailboxes.unreported()[:3], 6 * self.settings.delay_seconds_max)
            due, missing = sum(map(len, mailboxes.due.values())), mailboxes.unreported()
            held = len(mailboxes.unreported(is_limited=True))
            self.check("every event reaches the searches that it matches", due > held and not missing, "; ".join(
                [f"of {due} matches, {len(missing)} are missing and {held} exceed a search's limits", *missing[:3]]))
        causeless = mailboxes.causeless(self.morning.scheduled)
        shown = sum(map(len, list(self.traffic.shown.values())))
        self.check("emails show only what happened and matches", bool(shown) and not causeless,
                   "; ".join([f"{len(causeless)} of {shown} listings had no cause", *causeless[:3]]))

    def check_sales(self) -> None:
        late = self.wait_for_fits()
        prices = Counter(self.traffic.prices[number] for number in self.traffic.sold)
        # Comps may take sales with the same price and date for one deed, which is no comparable.
        certain = sum(count == 1 for count in prices.values())
        gains: list[float] = []

        def differing() -> list[str]:
            gains[:] = (count - self.loaded_sales for count in self.site.values("comps", "comps_sales"))
            return [] if all(certain <= gain <= prices.total() for gain in gains) else ["comps"]

        # A replica learns the counts of the others by polling them.
        wrong = self.site.wait(differing, 6 * self.settings.delay_seconds_max)
        self.check("every sale reaches its market's model", not late and not wrong,
                   f"{prices.total()} closed, and the replicas count {', '.join(f'{gain:.0f}' for gain in gains)}"
                   + ("; fits are still pending" if late else ""))

    def check_memory(self) -> None:
        over = [f"{name} used {one.peak_memory_bytes / 1e9:.2f} of {one.memory_bytes_max / 1e9:.2f} GB"
                for name, one in self.results.components.items() if 0 < one.memory_bytes_max < one.peak_memory_bytes]
        self.check("every process stays within its memory", not over, "; ".join(over) or "all peaks are below the caps")
