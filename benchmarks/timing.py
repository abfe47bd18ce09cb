"""Times whole processes and prints comparisons."""

import statistics
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

HAOP = str(Path(sys.executable).with_name("haop"))


def succeeds(argv: Sequence[str]) -> None:
    """Check that a program succeeds before it is timed: a failing one is quick, and would win.

    Raises:
        SystemExit: it failed; the message has the tail of its output.
    """
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{' '.join(argv)} ended with code {done.returncode}: {(done.stderr or done.stdout)[-500:]}")


def in_turn(sides: Mapping[str, Callable[[], float]], runs: int) -> dict[str, float]:
    """The median of each side, run A B A B ..., after one warm-up round."""
    taken: dict[str, list[float]] = {name: [] for name in sides}
    for number in range(runs + 1):
        for name, side in sides.items():
            seconds = side()
            if number:
                taken[name].append(seconds)
    for name, values in taken.items():
        show(name, values)
    return {name: statistics.median(values) for name, values in taken.items()}


def paired_ratio(ours: Callable[[], float], theirs: Callable[[], float], rounds: int) -> tuple[float, float, float]:
    """Return the median ratio of two rates, and the bounds of its 95 % confidence interval.

    The order is A B B A ..., so that a drift of the machine's speed favours no side.
    """
    ratios = []
    for number in range(rounds):
        rates = {side: side() for side in ((ours, theirs) if number % 2 else (theirs, ours))}
        ratios.append(rates[ours] / rates[theirs])
    ratios.sort()
    outside = max(0, int((rounds - 1 - 1.96 * rounds**0.5) / 2))  # the sign test, by the normal approximation
    return statistics.median(ratios), ratios[outside], ratios[-1 - outside]


def show(name: str, values: Sequence[float]) -> None:
    """Print the median of seconds, their range and their number."""
    spread = f"[{min(values) * 1000:.0f} to {max(values) * 1000:.0f}]"
    print(f"  {name:44} {statistics.median(values) * 1000:7.0f} ms  {spread}, {len(values)} runs", flush=True)


def ratio(name: str, ours: float, theirs: float, at_most: float) -> None:
    """Print the ratio, and whether it meets the target."""
    value = ours / theirs
    word = "met" if value <= at_most else "MISSED"
    print(f"  ratio {name}: {value:.2f} (at most {at_most:.3g}: {word})", flush=True)
