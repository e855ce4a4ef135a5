"""Draws peers.svg from the results of `just peers`, and lateness.svg from those of `horolog bench lateness`."""

import argparse
import json
import re
import sys
from collections import defaultdict
from pathlib import Path

import matplotlib.pyplot as plt
from matplotlib.figure import Figure
from matplotlib.patches import Patch
from matplotlib.ticker import LogLocator

from .report import DRAIN, NEVER, P99, SUBMITS, Json, Row, rows_of

#: The background is transparent, and these colours have a contrast above 3:1 on both white and GitHub's dark theme.
INK = "#737d89"
BLUE = "#2f81f7"
TEAL = "#1b9e8f"
ORANGE = "#c9711f"
KINDS = {
    "one node": ("horolog, one node", BLUE),
    "three nodes": ("horolog, three nodes", TEAL),
    "product": ("other products, one server", ORANGE),
}
STYLE = {
    **dict.fromkeys(["text.color", "axes.labelcolor", "axes.edgecolor", "xtick.color", "ytick.color"], INK),
    "font.size": 10.5,
    "axes.titlesize": 11,
    "axes.titleweight": "bold",
    "axes.titlelocation": "left",
    "axes.spines.top": False,
    "axes.spines.right": False,
    "legend.frameon": False,
    "figure.constrained_layout.use": True,
    # The same results give the same file.
    "svg.hashsalt": "horolog",
}
#: The axis ends at this multiple of the longest bar, which leaves room for its label.
LABEL_ROOM = 1.35
#: A lateness above this multiple of the median one is cut off, so that the other bars stay readable.
OUTLIER_FACTOR = 8


def compared_rows(results: Json) -> dict[float, Row]:
    """Returns the rows by their position: a group for each language that has another product."""
    rows = [row for row in rows_of(results) if row.kind in KINDS]
    placed: dict[float, Row] = {}
    for group, language in enumerate(dict.fromkeys(row.language for row in rows if row.kind == "product")):
        for row in (row for kind in KINDS for row in rows if (row.kind, row.language) == (kind, language)):
            placed[len(placed) + 0.6 * group] = row
    return placed


def draw_peers(results: Json) -> Figure:
    rows = compared_rows(results)
    if not rows:
        raise ValueError("the results have no other product")
    figure, panels = plt.subplots(1, 3, sharey=True, figsize=(10, 1.5 + 0.32 * len(rows)))
    titles = {
        SUBMITS: "Submits per second",
        DRAIN: "Tasks drained per second",
        P99: "Lateness p99, ms",
    }
    for panel, (measure, title) in zip(panels, titles.items(), strict=True):
        values = sorted(row.median(measure) for row in rows.values() if row.median(measure) != NEVER) or [1]
        limit = values[len(values) // 2] * OUTLIER_FACTOR if measure is P99 else NEVER
        longest = max(value for value in values if value <= limit)
        for position, row in rows.items():
            value = row.median(measure)
            length = 0 if value == NEVER else min(value, longest * 1.05)
            panel.barh(position, length, height=0.72, color=KINDS[row.kind][1])
            text = "\N{BLACK RIGHT-POINTING SMALL TRIANGLE} " * (0 < length < value) + row.text(measure)
            panel.annotate(text, (length, position), xytext=(4, 0), textcoords="offset points", va="center")
        panel.set(title=title, xlim=(0, longest * LABEL_ROOM), xticks=[])
        panel.set_xlabel("less is better" if measure is P99 else "more is better", loc="left", fontsize=9)
        panel.spines["bottom"].set_visible(False)
        panel.tick_params(left=False)
    panels[0].set_yticks(list(rows), [row.label for row in rows.values()])
    panels[0].invert_yaxis()
    shown = [KINDS[kind] for kind in KINDS if any(row.kind == kind for row in rows.values())]
    legend = [Patch(label=label, color=colour) for label, colour in shown]
    figure.legend(handles=legend, loc="outside upper center", ncols=len(legend))
    method = f"{results['size']['tasks']:,} tasks, each synced; lateness at 500 tasks/s"
    figure.supxlabel(f"{method}; median of {results['rounds']}; {results['host']}", fontsize=9)
    return figure


def draw_lateness(results: Json) -> Figure:
    if not results["valid"]:
        raise ValueError("the run is invalid: " + "; ".join(results["problems"]))
    series: dict[str, dict[int, Json]] = defaultdict(dict)
    for each in results["figures"]:
        if match := re.fullmatch(r"lateness at (\d+) tasks/s, (\d+ nodes?)", each["what"]):
            series[match[2]][int(match[1])] = each
    if not series:
        raise ValueError("the results are not those of `horolog bench lateness`")
    figure, (lateness, cpu) = plt.subplots(1, 2, figsize=(10, 3.8))
    for nodes, by_rate in series.items():
        rates = sorted(by_rate)
        style = {"color": BLUE, "marker": "o"} if nodes == "1 node" else {"color": TEAL, "marker": "s"}
        for rank, line in [("p99", "-"), ("p50", ":")]:
            millis = [by_rate[rate]["latency"][f"{rank}_us"] / 1000 for rate in rates]
            lateness.plot(rates, millis, line, label=f"{nodes}, {rank}", **style)
        cpu.plot(rates, [by_rate[rate]["cpu_us"] * rate / 1e6 for rate in rates], label=nodes, **style)
    lateness.set(title="Lateness, ms", yscale="log")
    lateness.yaxis.set_major_locator(LogLocator(subs=(1, 3)))
    lateness.yaxis.set_major_formatter("{x:g}")
    cpu.set(title="Cores used by all nodes together", ylim=(0, None))
    offered = sorted({rate for by_rate in series.values() for rate in by_rate})
    for panel in (lateness, cpu):
        panel.set(xscale="log", xlabel="tasks submitted and delivered per second")
        panel.set_xticks(offered, [f"{rate:,}" for rate in offered])
        panel.minorticks_off()
        panel.grid(axis="y", color=INK, alpha=0.25)
    figure.legend(handles=lateness.lines, loc="outside upper center", ncols=len(lateness.lines))
    facts = results["facts"]
    figure.supxlabel(f"horolog {facts['version']}; the nodes and the load share {facts['cores']} cores", fontsize=9)
    return figure


def main() -> None:
    parser = argparse.ArgumentParser(prog="chart", description=__doc__)
    parser.add_argument("peers", type=Path, help="the results file of `just peers`")
    parser.add_argument("lateness", type=Path, nargs="?", help="the file from `horolog bench lateness --out`")
    parser.add_argument("--out", type=Path, metavar="DIR", help="default: the directory of each results file")
    options = parser.parse_args()
    plt.switch_backend("svg")
    plt.rcParams.update(STYLE)
    for name, draw in {"peers": draw_peers, "lateness": draw_lateness}.items():
        if source := getattr(options, name):
            path = (options.out or source.parent) / f"{name}.svg"
            try:
                figure = draw(json.loads(source.read_text()))
                path.parent.mkdir(parents=True, exist_ok=True)
                figure.savefig(path, transparent=True, metadata={"Date": None})
            except KeyError as field:
                sys.exit(f"{source}: not a results file of this kind, because it lacks {field}")
            except (OSError, ValueError) as error:
                sys.exit(f"{source}: {error}")
            print(path)


if __name__ == "__main__":
    main()
