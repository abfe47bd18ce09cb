"""`make bench`: runs the benchmarks of README.md that need one quiet machine, with the documented arguments."""

import os
import subprocess
import sys

for command in (
    "startup",
    "watch",
    "up",
    "compose",
    "plain",
    "failover",
    "costs",
    "guard 3",
    "pooler",
    "pooler compose",
    "django_router",
):
    runs = {"HAOP_BENCH_RUNS": "20"} if command.startswith("pooler") else {}
    argv = (sys.executable, "-m", *f"benchmarks.{command}".split())
    subprocess.run(argv, env={**runs, **os.environ}, check=True)
