"""Renders the results of a scale run as text, and its lag as a plot."""

import math
from collections.abc import Iterable, Sequence
from html import escape

from .results import Check, Phase, Results

WIDTH, LEFT, RIGHT, TOP, ROW, GAP = 900, 130, 20, 50, 48, 14


def short(value: float | None) -> str:
    if value is None:
        return ""
    for suffix, factor in ("G", 1e9), ("M", 1e6), ("k", 1e3):
        if abs(value) >= factor * 0.9995:
            return f"{value / factor:.3g}{suffix}"
    return f"{value:.3g}"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [head, *rows]
    if len(lines) == 1:
        return ""
    widths = [max(map(len, column)) for column in zip(*lines)]
    return "\n".join("  ".join(
        cell.rjust(width) if at else cell.ljust(width) for at, (cell, width) in enumerate(zip(line, widths))
    ).rstrip() for line in lines)


def verdict(checks: list[Check]) -> str:
    lines = [f"{'ok    ' if one.passed else 'FAILED'}  {one.name}: {one.detail}" for one in checks]
    failed = sum(not one.passed for one in checks)
    return "\n".join([*lines, "", f"FAILED: {failed} of {len(checks)} checks" if failed else "PASSED"])


def summary(results: Results) -> str:
    settings = results.settings
    names = [name for name in [*results.components, "rig"] if name != "restored"]
    parts = [
        f"{settings.listings:,} listings in {settings.shards} shards and {results.zips:,} ZIPs, "
        f"{settings.searches:,} saved searches, --mix {settings.mix}\n"
        f"Platbook {results.version}; {results.cores} cores, {results.memory_bytes / 1e9:.0f} GB of memory",
        "\n".join(f"Note: {note}" for note in results.notes),
        table(["COMPONENT", "REPLICAS", "MEMORY EACH", "CAP", "WITH FILES", "DISK LOADED", "AT THE END", "LOAD S"], (
            [name, *map(short, [one.replicas, one.peak_memory_bytes, one.memory_bytes_max or None,
                                one.peak_resident_bytes, one.loaded_disk_bytes or None, one.disk_bytes or None,
                                one.first_load_seconds])]
            for name, one in results.components.items())),
        table(["CPU SECONDS IN", "DURATION", *names], (
            [name, short(phase.seconds),
             *(short(phase.usage[part].cpu_us / 1e6) if part in phase.usage else "" for part in names)]
            for name, phase in results.phases.items())),
    ]
    for title, field in ("CPU MICROSECONDS PER", "cpu_us"), ("BYTES WRITTEN PER", "written_bytes"):
        parts.append(table([title, *names], (
            [unit, *(short(getattr(costs[name], field)) if name in costs else "" for name in names)]
            for unit, costs in results.costs.items())))
    parts.append(table(["SECONDS UNTIL A CUT IS", "CUTS", "MISSING", "P50", "P99", "WORST"], (
        [f"{name} ({phase})", *map(short, [one.count, one.missing, one.p50, one.p99, one.worst])]
        for phase, delays in results.delays.items() for name, one in delays.items())))
    return "\n\n".join([*filter(None, parts), verdict(results.checks)]) + "\n"


def plot(results: Results) -> str:
    """Draws a row for each service, with its own scale, from the peak to the end of the faults."""
    shown: dict[str, Phase] = {name: results.phases[name] for name in ("peak", "faults") if name in results.phases}
    start = min((one.started for one in shown.values()), default=0)
    end = max((one.started + one.seconds for one in shown.values()), default=math.inf)
    samples = [one for one in results.lag if start <= one.at <= end]
    seconds = max([1, *(one.at - start for one in samples)])
    names = list(dict.fromkeys(name for one in samples for name in one.seconds))
    bottom = TOP + len(names) * (ROW + GAP)

    def x(at: float) -> float:
        return round(LEFT + min((at - start) / seconds, 1) * (WIDTH - LEFT - RIGHT), 1)

    def text(left: float, top: float, words: str, anchor: str = "start") -> str:
        return f'<text x="{left}" y="{top}" text-anchor="{anchor}">{escape(words)}</text>'

    shapes = [text(10, 18, f"Lag in seconds with {results.settings.listings:,} listings. A red line marks the "
                           "kill of a member, a grey one that of a node or router.")]
    for name, phase in shown.items():
        left = x(phase.started)
        shapes += [f'<path d="M{left} {TOP - 20}V{bottom}" stroke="#888"/>', text(left + 5, TOP - 8, name)]
    for row, name in enumerate(names):
        base = TOP + row * (ROW + GAP) + ROW
        points = [(one.at, one.seconds[name]) for one in samples if name in one.seconds]
        most = 5 * math.ceil(max(1, *(lag for _, lag in points)) / 5)
        line = " ".join(f"{x(at)},{base - lag / most * ROW:.1f}" for at, lag in points)
        shapes += [text(10, base - ROW / 2 + 4, name), text(LEFT - 6, base - ROW + 8, str(most), "end"),
                   text(LEFT - 6, base + 2, "0", "end"),
                   f'<path d="M{LEFT} {base}H{WIDTH - RIGHT}M{LEFT} {base - ROW}H{WIDTH - RIGHT}" stroke="#ddd"/>']
        for kill in results.kills:
            component = kill.process.rpartition("-")[0]
            if component == name or component not in names:
                colour = "#c0392b" if component == name else "#bbb"
                shapes.append(f'<path d="M{x(kill.at)} {base}v{-ROW}" stroke="{colour}" stroke-dasharray="3 2"/>')
        shapes.append(f'<polyline points="{line}" fill="none" stroke="#1f5fa8" stroke-width="1.5"/>')
    step = 60 * math.ceil(seconds / 900) if seconds > 120 else 10
    shapes += [text(x(start + at), bottom + 8, f"{at // 60}:{at % 60:02}", "middle")
               for at in range(0, int(seconds) + 1, step)]
    return (f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {bottom + 20}" role="img" '
            'font-family="sans-serif" font-size="12"><title>The lag of each service over time</title>\n'
            '<rect width="100%" height="100%" fill="white"/>\n' + "\n".join(shapes) + "\n</svg>\n")
