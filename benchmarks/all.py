"""`make bench`: runs the benchmarks of README.md that need one quiet machine, with the documented arguments."""

import subprocess
import sys

for name in ("plain", "failover", "costs"):
    subprocess.run((sys.executable, "-m", f"benchmarks.{name}"), check=True)
