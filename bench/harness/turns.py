"""Lets the sides of a comparison take turns, and prints their medians and ratios."""

import statistics
from collections.abc import Callable, Mapping

# The figures of one turn, by name. A name ends in its unit; `rate` is per second.
Sample = dict[str, float]
Turn = Callable[[], Sample]


def take_turns(sides: Mapping[str, Turn], rounds: int) -> dict[str, list[Sample]]:
    """Every other round is in reverse order, so that a drift of the machine favours no side."""
    samples: dict[str, list[Sample]] = {side: [] for side in sides}
    for number in range(rounds):
        for side in list(sides)[:: -1 if number % 2 else 1]:
            samples[side].append(sides[side]())
    return samples


def median(samples: list[Sample], figure: str) -> float:
    return statistics.median(it[figure] for it in samples)


def ratio(samples: list[Sample], base: list[Sample], figure: str) -> str:
    """The ratio of the medians, and the range of the ratios of single rounds."""
    if not all(it[figure] for it in base):
        return ""
    text = f" × {median(samples, figure) / median(base, figure):.2f}"
    each = [it[figure] / other[figure] for it, other in zip(samples, base, strict=True)]
    return f"{text} ({min(each):.2f} to {max(each):.2f})" if len(each) > 1 else text


def number(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def table(title: str, sides: Mapping[str, list[Sample]], figures: str, base: str = "") -> str:
    """A row of medians for each side, with ratios against the side `base` if there is one."""
    rows = [[title, *figures.split()]]
    for side, samples in sides.items():
        cells = [f"  {side}"]
        for figure in figures.split():
            against = ratio(samples, sides[base], figure) if base not in ("", side) else ""
            cells.append(number(median(samples, figure)) + against)
        rows.append(cells)
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    widths[0] = max(widths[0], 40)
    lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    for side, samples in sides.items():
        # A sum, because a median would hide the failures of a single round.
        if errors := sum(it.get("errors", 0) for it in samples):
            lines.append(f"  {side}: {errors:,.0f} requests have failed or were dropped")
    return "\n".join(lines)


def compare(
    title: str, sides: Mapping[str, Turn], rounds: int, figures: str = "rate cpu_us"
) -> dict[str, list[Sample]]:
    """Takes turns, and prints all sides against the first."""
    samples = take_turns(sides, rounds)
    print(table(title, samples, figures, base=next(iter(sides))))
    return samples


def report(title: str, sample: Sample, figures: str) -> None:
    """Prints a single measurement."""
    cells = [f"{figure} {number(sample[figure])}" for figure in figures.split()]
    print(f"{title:40} ", ", ".join(cells))
