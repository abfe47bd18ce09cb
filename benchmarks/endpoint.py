"""What the endpoint adds to the write gap of a kill, what it costs in throughput, and the write gap of an adoption.

Clients of the endpoint and clients with a list of hosts see the same kills, at the same time.
"""

import re
import statistics
from collections import defaultdict

from benchmarks.figures import record
from benchmarks.pgbench import pgbench
from benchmarks.pooler import await_ready, kill
from benchmarks.timing import HAOP, RUNS, ratio, succeeds
from haop.cluster import Cluster
from haop.connect import dsn
from haop.endpoint.config import address
from haop.model.service import Endpoint
from haop.project import load
from tests import support
from tests.compose.application import Stack
from tests.guard.conftest import await_watching
from tests.pooler.support import await_writes, clients, pooler_table

_LOADS = {"read-1": ("-S", "-c", "1"), "read-8": ("-S", "-c", "8", "-j", "2"), "write-8": ("-c", "8", "-j", "2")}
_SCALES = (1, 65)  # pgbench scale factors: 15 MB and 1 GB
# PostgreSQL's defaults: with the tests' small values, a write load triggers a checkpoint every two seconds.
_DEFAULTS = {"max_wal_size": "1GB", "min_wal_size": "80MB", "shared_buffers": "128MB"}
_MOST_ADDED_SECONDS = 0.05


def main() -> None:
    for runtime in ("local", "compose"):
        with support.folder() as folder:
            made = support.make_project(
                folder / "shop", runtime=runtime, guard=True, endpoint=True, parameters=_DEFAULTS
            )
            root = made.project.root
            if runtime == "local":
                (root / "haop.toml").write_text((root / "haop.toml").read_text() + pooler_table(runtime))
            with support.running(Cluster.of(load(root))) as shop:
                gaps(shop)
                if runtime == "local":
                    throughput(shop)
    stops = [adoption(scale) for scale in _SCALES]
    print(f"\nadoption, longest wait of a client: {', '.join(f'{each:.1f} s' for each in stops)} (at most 5 s)")
    record("endpoint", "endpoint", {"adoption": stops})


def gaps(shop: Cluster) -> None:
    """Measure the write gap of a killed primary, directly and through the endpoint."""
    await_watching(shop)
    support.sql(shop, "db1", "CREATE TABLE pooled (n int); GRANT ALL ON pooled TO PUBLIC", database="shop")
    direct, through = (
        dsn.libpq(route(shop, read=False, network=False, show_password=True))
        for route in (dsn.target, dsn.through_endpoint)
    )
    found = defaultdict(list)
    for _ in range(RUNS):
        await_ready(shop)
        with clients(direct, 1) as listing, clients(through, 1) as proxied:
            kill(shop)
            await_writes([*listing, *proxied])
        found["direct"].append(listing[0].longest)
        found["endpoint"].append(proxied[0].longest)
    medians = {side: statistics.median(values) for side, values in found.items()}
    added, runtime = medians["endpoint"] - medians["direct"], shop.project.spec.runtime
    print(f"\n{runtime}, write gap of {RUNS} kills: {medians}")
    print(
        f"  added: {added:.3f} s (at most {_MOST_ADDED_SECONDS}: {'met' if added <= _MOST_ADDED_SECONDS else 'MISSED'})"
    )
    for side, values in found.items():
        record("endpoint", side, {f"kill-{runtime}": (medians[side], max(values))})


def throughput(shop: Cluster) -> None:
    """Run pgbench three times for five seconds on each route, in turn."""
    await_ready(shop)
    spec, login = shop.project.spec, shop.accounts.application
    routes = {
        "direct": shop.runtime.endpoint(support.primary_of(shop)),
        "endpoint": address(spec, read=False, network=False),
        "pooler": Endpoint("127.0.0.1", spec.sidecars["pooler"].port),
    }
    pgbench(routes["direct"], login, "-i", "-q", "-s", "10", major=spec.postgres)
    for row, words in _LOADS.items():
        found = defaultdict(list)
        for side, endpoint in [*routes.items()] * 3:
            support.sql(shop, support.primary_of(shop), "CHECKPOINT")  # the same starting state for each run
            rate = re.search(r"tps = ([\d.]+)", pgbench(endpoint, login, "-n", "-T", "5", *words, major=spec.postgres))
            assert rate
            found[side].append(float(rate[1]))
        medians = {side: statistics.median(values) for side, values in found.items()}
        print(f"\npgbench {' '.join(words)}: {medians}")
        ratio("of the pooler to the endpoint", medians["pooler"], medians["endpoint"], 1.0)
        for side, median in medians.items():
            record("endpoint", side, {row: median})


def adoption(scale: int) -> float:
    """The write gap during `haop adopt`, for a client of the service's published port."""
    port = support.free_ports(1)
    with support.folder() as folder:
        image = f'image: postgres:18\n    ports: ["127.0.0.1:{port}:5432"]'
        login = "PGUSER: shop, PGPASSWORD: secret"
        stack = Stack(folder, 18, "POSTGRES_USER: shop, POSTGRES_PASSWORD: secret", login, image)
        stack.file.write_text(stack.file.read_text().replace(" -c fsync=off", ""))
        with stack.running():
            stack.sql("CREATE TABLE pooled (n int)")
            stack.compose("exec", "-T", "app", "pgbench", "-i", "-q", "-s", str(scale))
            with clients(f"host=127.0.0.1 port={port} user=shop password=secret", 1) as writers:
                succeeds((HAOP, "-C", str(folder), "adopt", "db", "--yes", "--first-port", str(support.free_ports(2))))
                await_writes(writers)
    return writers[0].longest


if __name__ == "__main__":
    main()
