"""For how long `haop restore deployment` leaves an application down, with 1 GB of rows and 10,000 converted uploads.

The time is that between Docker's events for the end of the later container and the start of the earlier one, so it
leaves out the application's own stop and start. Needs root and Docker.
"""

import argparse
import json
import os
import subprocess
import time

from benchmarks.figures import record
from tests.restore.deployment.shop import MIGRATION, Shop, printed_options, running

_ROWS, _UPLOADS = 1_000_000, 10_000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("steps", nargs="*", choices=("protect", "adopt"), help="default: both")
    os.environ["DOCKER_BUILDKIT"] = "0"
    for step in parser.parse_args().steps or ("protect", "adopt"):
        with running(step, _fill) as shop:
            cells = _measure(shop)
        print(step, cells)
        record("deployment", step, cells)


def _fill(shop: Shop) -> None:
    shop.stack.sql(
        f"CREATE TABLE pages AS SELECT id, repeat(md5(id::text), 31) AS text FROM generate_series(1, {_ROWS}) AS id"
    )
    shop.stack.docker("volume", "create", f"{shop.stack.name}_media")
    media = shop.stack.volume(f"{shop.stack.name}_media")
    for number in range(_UPLOADS):
        (media / f"picture-{number}").write_bytes(os.urandom(10_000))


def _measure(shop: Shop) -> dict[str, float]:
    earlier = shop.state(), shop.uploads()
    shop.deploy(2, MIGRATION)
    later_upload = f"/media/{shop.order()}"
    options = printed_options(" ".join(shop.take_back("--dry-run", "--json")["plan"]))
    filters = (f"--filter={name}" for name in ("event=die", "event=start", f"container={shop.web}"))
    with subprocess.Popen(("docker", "events", *filters, "--format={{json .}}"), stdout=subprocess.PIPE) as events:
        begun = time.monotonic()
        print(shop.take_back(*options, "--yes"))
        whole = time.monotonic() - begun
        events.terminate()
        times = {event["Action"]: event["timeNano"] / 1e9 for event in map(json.loads, events.stdout or ())}
    uploads = {name: checksum for name, checksum in shop.uploads().items() if name != later_upload}
    if (shop.state(), uploads) != earlier:
        raise SystemExit("the application is not as it was before the deployment")
    return {"down": times["start"] - times["die"], "whole": whole}


if __name__ == "__main__":
    main()
