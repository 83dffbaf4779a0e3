"""Draws Atoll's cost relative to the best peer of each row, as SVG."""

from html import escape

from .results import Cell, Results, best_peer, is_atoll

WIDTH, LEFT, TOP, BAR_HEIGHT, ROW_GAP = 900, 320, 84, 12, 10
RATIO_MAX, PIXELS_PER_UNIT = 2, 210
PEER_COLUMN = LEFT + RATIO_MAX * PIXELS_PER_UNIT + 70
COLORS = ("#0b7285", "#f0a35e", "#7048e8", "#74b816")


def x_of(ratio: float) -> int:
    return round(LEFT + max(0, min(ratio, RATIO_MAX)) * PIXELS_PER_UNIT)


def text(x: float, y: float, content: str, anchor: str = "start", size: int = 12) -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" font-size="{size}">{escape(content)}</text>'


def rectangle(x: int, y: int, width: int, height: int, color: str) -> str:
    return f'<rect x="{x}" y="{y}" width="{width}" height="{height}" fill="{color}"/>'


def bar(y: int, ratio: Cell, color: str) -> list[str]:
    if ratio.failed:
        return [text(LEFT + 5, y + 10, "failed", size=11)]
    low, high = map(x_of, ratio.range)
    label = f"{'» ' if ratio.median > RATIO_MAX else ''}{ratio.median:.2f}"
    return [rectangle(LEFT, y, x_of(ratio.median) - LEFT, BAR_HEIGHT - 1, color),
            rectangle(low, y + 5, high - low, 1, "#212529"),
            rectangle(high + 3, y, 30, BAR_HEIGHT, "#fff"), text(high + 5, y + 10, label, size=11)]


def axes(bottom: int) -> list[str]:
    shapes = [text(16, 26, "Atoll's cost relative to the best peer", size=16),
              text(16, 48, "Lower is better. Lines span the rounds."), text(PEER_COLUMN, TOP - 12, "best peer")]
    for ratio in (step / 2 for step in range(2 * RATIO_MAX + 1)):
        shapes.append(rectangle(x_of(ratio), TOP - 6, 1, bottom - TOP + 2, "#495057" if ratio == 1 else "#dee2e6"))
        shapes.append(text(x_of(ratio), TOP - 12, f"{ratio:g}", "middle"))
    return shapes


def draw(results: Results) -> str:
    builds = {build: COLORS[n % len(COLORS)] for n, build in enumerate(filter(is_atoll, results.targets))}
    shapes, y = [], TOP
    for n, (build, color) in enumerate(builds.items()):
        shapes += [rectangle(LEFT + n * 140, 38, 12, 12, color), text(LEFT + n * 140 + 18, 48, results.titles[build])]
    for row, cells in results.rows():
        peer = best_peer(cells)
        if not row.comparable or not peer or cells[peer].median <= 0:
            continue
        middle = y + len(builds) * BAR_HEIGHT / 2 + 4
        shapes += [text(LEFT - 10, middle, row.label, "end"), text(PEER_COLUMN, middle, results.titles[peer])]
        for build, color in builds.items():
            if build in cells:
                shapes += bar(y, cells[build].relative_to(cells[peer]), color)
            y += BAR_HEIGHT
        y += ROW_GAP
    height = y + 8
    opening = (f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
               f'viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" fill="#212529">')
    return "\n".join([opening, rectangle(0, 0, WIDTH, height, "#fff"), *axes(y), *shapes, "</svg>\n"])
