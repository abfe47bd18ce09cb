"""Measures the write gap of a dropped table with this checkout and with the last release, in turns. Records nothing.

It needs what `python -m benchmarks.survival` needs, and git's history. Each version has a host of its own.
"""

import argparse
import signal
import statistics
import sys

from benchmarks.survival import faults
from benchmarks.survival.deployments import SCALE, Protected
from benchmarks.survival.machine import three_machines
from tests.releases.versions import LAST, RELEASES, released


class _OfRelease(Protected):
    def restore_table(self) -> None:
        self.restore_table_by_file()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="of each version")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the hosts are removed
    with released(LAST) as release, three_machines() as (first, second, third):
        second.install(release.root)
        versions = {
            RELEASES[LAST]: _OfRelease((second, first, third), SCALE),
            "this checkout": Protected((first, second, third), SCALE),
        }
        gaps: dict[str, list[float]] = {name: [] for name in versions}
        for deployment in versions.values():
            deployment.set_up()
        for _ in range(options.runs):
            for name, deployment in versions.items():
                outage = faults.drop_table(deployment)
                assert outage.seconds is not None, f"{name}: the writes have not gone on"
                assert not outage.lost, f"{name}: {outage}"
                gaps[name].append(outage.seconds)
    for name, found in gaps.items():
        print(f"{name}: {statistics.median(found):.2f} s ({min(found):.2f} to {max(found):.2f})", file=sys.stderr)
    before, now = map(statistics.median, gaps.values())
    print(f"ratio of the medians: {now / before:.2f}", file=sys.stderr)


if __name__ == "__main__":
    main()
