"""`make upstream`: take each upstream image through protect, restore, adopt, failover and the undo of the adoption.

The table goes to standard output; progress and the reasons of failures go to standard error.
Exit codes: 0 every image passed, 1 an image did not, 2 bad input or no Docker, 130 interrupted.
"""

import argparse
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress

import haop
from haop.clients.docker.engine import connect
from haop.errors import HaopError
from tests.upstream import report
from tests.upstream.images import IMAGES, NoImageForArchitecture
from tests.upstream.trial import Trial

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.upstream", description=__doc__)
    parser.add_argument("images", nargs="*", help=f"some of {', '.join(IMAGES)}; default: all")
    parser.add_argument("--registry", default="", help="another registry or a mirror, as HOST[:PORT][/PATH]")
    options = parser.parse_args(arguments)
    if unknown := [name for name in options.images if name not in IMAGES]:
        parser.error(f"unknown image {', '.join(unknown)}; choose from {', '.join(IMAGES)}")
    if "://" in options.registry:
        parser.error(f"give the registry without a scheme: {options.registry.partition('://')[2]}")
    try:
        client = connect()
    except HaopError as error:
        parser.error(f"{error.message}\nhint: {error.hint}")
    with closing(client):
        engine = client.version()
        print(f"haop {haop.__version__} with Docker {engine['Version']} on {engine['Arch']}\n", flush=True)
        return run([Trial(client, IMAGES[name], options.registry) for name in options.images or IMAGES])


def run(trials: Sequence[Trial]) -> int:
    """Run the trials, print their table, and return the exit code."""
    results = [trial.result for trial in trials]
    try:
        with _on_signals(signal.default_int_handler):
            for trial in trials:
                try:
                    all(_take(trial, step) for step in report.STEPS)  # stops at the first failure
                finally:
                    _clean_up(trial)
    except KeyboardInterrupt:
        return 130
    finally:
        print(report.table(results))
    return 0 if all(result.has_passed for result in results) else 1


def _take(trial: Trial, step: str) -> bool:
    """Take a step, record its outcome, and return whether it passed."""
    outcomes, begun, details = trial.result.outcomes, time.monotonic(), ""
    print(f"{trial.result.image}: {step} ... ", end="", file=sys.stderr, flush=True)
    outcomes[step] = report.INTERRUPTED
    try:
        getattr(trial, step)()
        outcomes[step] = report.PASSED
    except NoImageForArchitecture as error:
        outcomes[step], details = report.NO_IMAGE, f"\n{error}"
    except Exception as error:  # noqa: BLE001 - no failure of one image may stop the others
        outcomes[step], details = report.FAILED, "\n".join(("", str(error), *getattr(error, "__notes__", ())))
        with suppress(Exception):  # Docker itself may be what has failed
            details += f"\n{trial.logs()}"
    finally:
        print(f"{outcomes[step]} ({time.monotonic() - begun:.0f} s){details}", file=sys.stderr)
    return outcomes[step] == report.PASSED


def _clean_up(trial: Trial) -> None:
    """A Ctrl-C during the cleanup takes effect after it."""
    received = []
    with _on_signals(lambda number, _frame: received.append(number)):
        if not _take(trial, report.CLEANUP) and received:  # the terminal's signal has also ended a command
            _take(trial, report.CLEANUP)
    if received:
        raise KeyboardInterrupt


@contextmanager
def _on_signals(handler) -> Iterator[None]:
    before = {number: signal.signal(number, handler) for number in _SIGNALS}
    try:
        yield
    finally:
        for number, former in before.items():
            signal.signal(number, former)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
