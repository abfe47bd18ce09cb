"""Restores a repository without haop, as its README.txt says."""

import os
import re
import subprocess
import textwrap

from haop.system.waiting import wait_until
from tests import support


def rows_by_readme(cluster, place, ids, folder, statement="TABLE public.ledger"):
    """Restore the repository at `place` into the folder as its README.txt says, and return the rows."""
    text = (place / "README.txt").read_text()
    steps = textwrap.dedent(re.search(r"(?ms)^    for id in.*?^    END\n", text)[0])
    run_as, bindir = support.local(cluster).run_as, support.local(cluster)._bindir
    os.chown(folder, run_as.uid, run_as.gid)
    environment = {"PATH": f"{bindir}:/usr/bin:/bin", "R": str(place), "IDS": " ".join(ids)}
    how = {"cwd": folder, "env": environment, **({"user": run_as.uid, "group": run_as.gid} if run_as.switches else {})}
    subprocess.run(("sh", "-euc", steps), check=True, **how)
    with subprocess.Popen(("postgres", "-D", "data", "-k", folder, "-h", ""), **how) as server:
        try:
            psql = ("psql", "-XAtq", "-h", folder, "-U", "postgres", "-d", "shop", "-c", statement)
            environment["PGPASSWORD"] = cluster.secrets.postgres_password
            found = wait_until(
                lambda: subprocess.run(psql, capture_output=True, text=True, check=False, **how).stdout,
                deadline=60,
                pause=0.2,
                waiting_for="the restored server",
            )
        finally:
            server.terminate()
    return {*map(int, found.split())}
