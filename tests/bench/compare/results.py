"""Reduces the records of single trials to medians, spreads and ratios."""

import collections
import json
import statistics
from dataclasses import dataclass
from pathlib import Path

from .rows import ROWS, Row
from .scenarios import SCENARIOS


@dataclass
class Cell:
    """One figure of one target, by round. It has no values if any round failed."""

    values: dict[int, float]

    @property
    def failed(self) -> bool:
        return not self.values

    @property
    def median(self) -> float:
        return statistics.median(self.values.values())

    @property
    def range(self) -> tuple[float, float]:
        return min(self.values.values()), max(self.values.values())

    def relative_to(self, other: "Cell") -> "Cell":
        """Ratios are taken within a round, because a machine's speed drifts."""
        return Cell({n: value / other.values[n] for n, value in self.values.items() if other.values.get(n, 0) > 0})


def read(file: Path, renumber: bool) -> list[dict]:
    records = [json.loads(line) for line in file.read_text().splitlines()]
    seen: collections.Counter = collections.Counter()
    for record in records if renumber else []:
        record["round"] = seen[record["scenario"], record["target"]]
        seen[record["scenario"], record["target"]] += 1
    return records


def flatten(figures: dict) -> dict[str, float]:
    flat: dict[str, float] = {}
    for name, value in figures.items():
        flat |= {f"{name}.{part}": one for part, one in value.items()} if isinstance(value, dict) else {name: value}
    return flat


def is_atoll(target: str) -> bool:
    return target.startswith("atoll-")


class Results:
    def __init__(self, records: list[dict]):
        self.records = records
        self.titles = {record["target"]: record["title"] for record in records}
        self.targets = sorted(self.titles, key=is_atoll)
        self.trials: dict[tuple[str, str], list[dict]] = {}
        for record in records:
            self.trials.setdefault((record["scenario"], record["target"]), []).append(record)

    def cell(self, scenario: str, target: str, figure: str) -> Cell | None:
        records = self.trials.get((scenario, target), [])
        if any("failed" in record for record in records):
            return Cell({})
        rounds = {record["round"]: flatten(record["figures"]) for record in records}
        values = {number: figures[figure] for number, figures in rounds.items() if figure in figures}
        return Cell(values) if values else None

    def cells(self, row: Row) -> dict[str, Cell]:
        cells = {}
        for target in self.targets:
            if cell := self.cell(row.scenario, target, row.figure):
                if single := SCENARIOS[row.scenario].doubles:
                    cell = cell.relative_to(self.cell(single, target, row.figure) or Cell({}))
                cells[target] = cell
        return cells

    def rows(self) -> list[tuple[Row, dict[str, Cell]]]:
        return [(row, cells) for row in ROWS if (cells := self.cells(row))]

    def summary(self, scenario: str, target: str, baseline: str) -> dict:
        records = self.trials[scenario, target]
        summary: dict = {"scenario": scenario, "target": target, "rounds": len(records)}
        if failures := [record["failed"] for record in records if "failed" in record]:
            return summary | {"failed": failures}
        summary |= {"median": {}, "range": {}, "ratio_to": baseline, "ratio": {}}
        for figure in flatten(records[0]["figures"]):
            if cell := self.cell(scenario, target, figure):
                summary["median"][figure], summary["range"][figure] = cell.median, cell.range
                ratio = cell.relative_to(self.cell(scenario, baseline, figure) or Cell({}))
                if not ratio.failed:
                    summary["ratio"][figure] = ratio.median
        return summary


def best_peer(cells: dict[str, Cell]) -> str | None:
    """None if a peer failed, since that one might have been the best."""
    peers = [target for target in cells if not is_atoll(target)]
    if any(cells[peer].failed for peer in peers):
        return None
    return min(peers, key=lambda peer: cells[peer].median, default=None)
