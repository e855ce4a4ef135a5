"""Reduces the trials in a results file to medians, and prints them as Markdown."""

import statistics
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]


@dataclass(frozen=True)
class Measure:
    title: str
    phase: str
    figure: str


SUBMITS = Measure("submits/s", "submit", "per_second")
DRAIN = Measure("drain/s", "drain", "per_second")
P50 = Measure("lateness p50, ms", "lateness", "p50_ms")
P99 = Measure("lateness p99, ms", "lateness", "p99_ms")
CPU = [
    Measure(f"{phase}: {side}", phase, f"{side}_cpu_us")
    for phase in ("submit", "drain", "lateness")
    for side in ("server", "client")
]
NEVER = float("inf")


@dataclass(frozen=True)
class Row:
    """The valid trials of one contender."""

    label: str
    kind: str
    language: str
    trials: list[Json]

    def values(self, measure: Measure) -> list[float]:
        """A trial that left tasks of the lateness phase undone has an infinite lateness."""
        return [trial["phases"][measure.phase]["figures"].get(measure.figure, NEVER) for trial in self.trials]

    def median(self, measure: Measure) -> float:
        return statistics.median(self.values(measure))

    def text(self, measure: Measure) -> str:
        value = self.median(measure)
        if value == NEVER:
            return "did not keep up"
        return f"{value:,.1f}" if value < 100 and measure in (P50, P99) else f"{value:,.0f}"


def rows_of(results: Json) -> list[Row]:
    rows: dict[str, Row] = {}
    for trial in results["trials"]:
        if "error" not in trial:
            row = Row(trial["label"], trial["kind"], trial["language"], [])
            rows.setdefault(row.label, row).trials.append(trial)
    return list(rows.values())


def advantage(ours: Row, theirs: Row, measure: Measure) -> str:
    numerator, denominator = (theirs, ours) if measure is P99 else (ours, theirs)
    if ours.median(measure) == NEVER:
        return "**behind**"
    if theirs.median(measure) == NEVER:
        return "ahead"
    ratio = numerator.median(measure) / denominator.median(measure)
    return f"{ratio:.2f}" if ratio > 1 else f"**{ratio:.2f}**"


def print_table(title: str, head: list[str], body: list[list[str]]) -> None:
    if body:
        widths = [max(map(len, column)) for column in zip(head, *body, strict=True)]
        print(f"\n{title}\n")
        for cells in [head, ["-" * width for width in widths], *body]:
            print("|", " | ".join(map(str.ljust, cells, widths)), "|")


def print_report(results: Json) -> None:
    rows = rows_of(results)
    print(f"{results['host']}; {results['size']['tasks']:,} tasks; medians of {results['rounds']} round(s)")
    for title, measures in [("Rates and lateness:", [SUBMITS, DRAIN, P50, P99]), ("CPU per task, in µs:", CPU)]:
        body = [[row.label, *map(row.text, measures)] for row in rows]
        print_table(title, ["", *(measure.title for measure in measures)], body)
    print_table(
        "How many times better horolog is. Where it is not ahead, the figure is bold:",
        ["", "against", "submits", "drain", "lateness p99"],
        [
            [ours.label, theirs.label, *(advantage(ours, theirs, measure) for measure in (SUBMITS, DRAIN, P99))]
            for kind, others in [("one node", ("product", "earlier", "bare")), ("three nodes", ("product",))]
            for other in others
            for ours in rows
            for theirs in rows
            if (ours.kind, theirs.kind) == (kind, other) and ours.language == theirs.language
        ],
    )
    print()
    for trial in results["trials"]:
        where = f"* {trial['label']}, round {trial['round']}"
        if "error" in trial:
            print(f"{where}, FAILED: {trial['error']}")
        for name, phase in trial.get("phases", {}).items():
            if phase["completed"] < phase["planned"]:
                print(f"{where}, did not keep up: {phase['completed']:,} of {phase['planned']:,} tasks in {name}")
    for description in dict.fromkeys(row.trials[0][side] for side in ("server", "client") for row in rows):
        print(f"* {description}")
