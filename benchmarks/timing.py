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


def show(name: str, values: Sequence[float]) -> None:
    """Print the median of seconds, their range and their number."""
    spread = f"[{min(values) * 1000:.0f} to {max(values) * 1000:.0f}]"
    print(f"  {name:44} {statistics.median(values) * 1000:7.0f} ms  {spread}, {len(values)} runs", flush=True)


def ratio(name: str, ours: float, theirs: float, at_most: float) -> None:
    """Print the ratio, and whether it meets the target."""
    value = ours / theirs
    word = "met" if value <= at_most else "MISSED"
    print(f"  ratio {name}: {value:.2f} (at most {at_most:.3g}: {word})", flush=True)
