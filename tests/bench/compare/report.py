"""Results as text: progress lines, the table, and the manual's section."""

import statistics
import textwrap

from .results import Cell, Results, best_peer, is_atoll
from .rows import Row
from .support import REPOSITORY, require

MANUAL = REPOSITORY / "docs/explanation/performance.md"
CHART = REPOSITORY / "docs/images/benchmark.svg"
BEGIN, END = "<!-- begin: written by tests/bench/run -->", "<!-- end: written by tests/bench/run -->"
MAIN_FIGURES = ("cpu_us", "cpu_s_per_gib", "connection_kib", "rss_growth_mib", "rps", "mb_per_s", "failed_requests")


def decimals(value: float) -> int:
    return 0 if abs(value) >= 100 or value == 0 or isinstance(value, int) else 1 if abs(value) >= 10 else 2


def number(value: float) -> str:
    return f"{value:,.{decimals(value)}f}"


def describe(figures: dict, verbose: bool) -> str:
    def text(value) -> str:
        if isinstance(value, dict):
            return " ".join(f"{part}={number(one)}" for part, one in value.items())
        return number(value)

    return "; ".join(f"{name} {text(value)}" for name, value in figures.items() if verbose or name in MAIN_FIGURES)


def cell_text(cell: Cell | None, best: float | None) -> str:
    if not cell or cell.failed:
        return "failed" if cell else ""
    text = f"**{number(cell.median)}**" if cell.median == best else number(cell.median)
    low, high = cell.range
    return f"{text} ±{(high - low) / 2:,.{decimals(cell.median)}f}" if len(cell.values) > 1 else text


def ratio_text(row: Row, cells: dict[str, Cell], baseline: str | None) -> str:
    reference = baseline or best_peer(cells)
    if not row.comparable or reference is None or reference not in cells:
        return ""
    ratios = [cell.relative_to(cells[reference]) for target, cell in cells.items() if is_atoll(target)]
    return ", ".join("–" if ratio.failed else f"{ratio.median:.2f}" for ratio in ratios)


def table(results: Results, baseline: str | None) -> str:
    reference = results.titles.get(baseline, baseline) if baseline else "best peer"
    head = ["", "unit", *(results.titles[target] for target in results.targets), f"Atoll ÷ {reference}"]
    lines = [head, ["---"] * len(head)]
    for row, cells in results.rows():
        medians = [cell.median for cell in cells.values() if not cell.failed]
        best = min(medians) if row.comparable and len(medians) > 1 else None
        figures = [cell_text(cells.get(target), best) for target in results.targets]
        lines.append([row.label, row.unit, *figures, ratio_text(row, cells, baseline)])
    return "\n".join("| " + " | ".join(line) + " |" for line in lines)


def conditions(results: Results) -> str:
    records = results.records
    versions = {record["target"]: record["version"] for record in records}
    measured = [record["figures"] for record in records if "figures" in record]
    sentences = [
        f"{records[0]['machine']}.",
        "; ".join(f"{results.titles[target]} {versions[target]}" for target in results.targets) + ".",
        f"Rounds: {1 + max(record['round'] for record in records)}, with loads of {records[0]['duration_s']:g} s.",
        "Each figure is their median ± half their range. µs and s/GiB are CPU time.",
        "Lower is better, except for two workers, which are relative to one.",
    ]
    if rates := [figures["rps"] for figures in measured if "failed_requests" in figures]:
        sentences.append(f"The load during deploys is {rates[0]:,} requests a second.")
    if shares := [figures["cpu_share"]["other"] for figures in measured if "cpu_share" in figures]:
        sentences.append(f"Other work took {statistics.mean(shares) * 100:.0f} % of the machine.")
    return textwrap.fill(" ".join(sentences), 120)


def markdown(results: Results, baseline: str | None) -> str:
    return f"{conditions(results)}\n\n{table(results, baseline)}\n"


def update_manual(text: str, chart: str) -> None:
    before, _, rest = MANUAL.read_text().partition(BEGIN)
    _, found, after = rest.partition(END)
    require(found, f"{MANUAL} lacks the markers {BEGIN} and {END}")
    image = f"![Atoll's cost relative to the best peer in each scenario](../images/{CHART.name})"
    CHART.write_text(chart)
    MANUAL.write_text(f"{before}{BEGIN}\n\n{text}\n{image}\n\n{END}{after}")
