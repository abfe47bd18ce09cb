"""Helpers that create Compose stacks, inspect them with the `docker` CLI, and remove them."""

import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

from haop.core.cluster import Cluster
from haop.core.operations import render
from haop.core.operations import up as operation
from haop.core.operations.status import Assessment
from haop.core.project import load_folder
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet

SECONDS = 90.0


def docker(*arguments: str, stdin: str | None = None) -> str:
    """Run `docker`, require success, and return stdout and stderr."""
    done = try_docker(*arguments, stdin=stdin)
    assert done.returncode == 0, f"docker {' '.join(arguments)}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def try_docker(*arguments: str, stdin: str | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ("docker", *arguments), capture_output=True, text=True, errors="replace", input=stdin, check=False
    )


def compose(cluster: Cluster, *arguments: str) -> str:
    """Run Docker Compose without haop, from the project's folder, as the header of compose.yaml describes."""
    argv = ("docker", "compose", "--env-file", ".env", "-f", "stack/compose.yaml", *arguments)
    done = subprocess.run(argv, cwd=cluster.project.root, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def haop_subprocess(where: Path, *arguments: str, seconds: float = 60, **more: Any) -> support.CommandResult:
    """Run haop in a subprocess, which is killed after `seconds`."""
    argv = (sys.executable, "-m", "haop", *arguments)
    done = subprocess.run(argv, cwd=where, capture_output=True, text=True, timeout=seconds, check=False, **more)
    return support.CommandResult(done.returncode, done.stdout, done.stderr)


def container(cluster: Cluster, service: str) -> str:
    return f"{cluster.project.spec.name}-{service}-1"


def nodes(cluster: Cluster) -> list[str]:
    return [node.name for node in cluster.project.spec.nodes]


def services(cluster: Cluster) -> list[str]:
    return [*nodes(cluster), *cluster.project.spec.sidecars]


def inspect(cluster: Cluster, service: str) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(docker("inspect", container(cluster, service)))[0]
    return found


def start_times(cluster: Cluster) -> dict[str, str]:
    """The start time of each container."""
    return {name: inspect(cluster, name)["State"]["StartedAt"] for name in services(cluster)}


def running(cluster: Cluster, service: str) -> bool:
    return bool(inspect(cluster, service)["State"]["Running"])


def restart_policy(cluster: Cluster, service: str) -> str:
    return str(inspect(cluster, service)["HostConfig"]["RestartPolicy"]["Name"])


def execute(cluster: Cluster, service: str, script: str, *, user: str | None = None) -> str:
    """Run a shell script in the container and return its output."""
    return docker("exec", *(("--user", user) if user else ()), container(cluster, service), "sh", "-c", script)


SERVER = "/proc/$(cut -d ' ' -f 1 /proc/1/task/1/children)"  # for a shell in a container: the init's first child


def leftovers(name: str) -> list[str]:
    """Containers, volumes and networks of that Compose project."""
    mine = f"label=com.docker.compose.project={name}"
    listed = docker("ps", "--all", "--quiet", "--filter", mine)
    listed += docker("volume", "ls", "--quiet", "--filter", mine)
    return (listed + docker("network", "ls", "--quiet", "--filter", mine)).split()


def append_toml(cluster: Cluster, text: str) -> Cluster:
    """Append tables to haop.toml and reload the cluster."""
    with (cluster.project.root / "haop.toml").open("a") as file:
        file.write(text)
    return loaded(cluster.project.root)


def render_files(cluster: Cluster) -> None:
    """Write the stack's files from haop.toml, as `haop render` does."""
    render.refresh(cluster)


def loaded(root: Path) -> Cluster:
    """Load the cluster from its current haop.toml."""
    return Cluster.of(load_folder(root))


@contextmanager
def cleaned_up(cluster: Cluster) -> Iterator[Cluster]:
    """Remove the cluster afterwards; on failure, print the tail of its logs."""
    try:
        yield cluster
    except BaseException:
        support.print_logs(cluster)
        raise
    finally:
        support.destroy(cluster)
        assert leftovers(cluster.project.spec.name) == []


@contextmanager
def up_and_running(
    where: Path, change: Callable[[Cluster], Cluster] = lambda it: it, **options: Any
) -> Iterator[Cluster]:
    """A stack, up and verified."""
    made = change(support.make_project(where, runtime="compose", **options))
    with cleaned_up(made):
        up(made)
        yield made


def up(cluster: Cluster) -> Assessment:
    return operation.up(cluster, Quiet())


def await_streaming(cluster: Cluster, primary: str, *standbys: str) -> None:
    """Wait until this node is the only primary and exactly these standbys stream from it."""

    def is_streaming() -> bool:
        found = cluster.engine.observe()
        is_primary = [node.name for node in found.primaries] == [primary]
        return is_primary and sorted(n.name for n in found.standbys if found.streams(n.name)) == sorted(standbys)

    wait_until(is_streaming, deadline=SECONDS, pause=0.1, waiting_for=f"{primary} with {', '.join(standbys)} streaming")


def await_exit(cluster: Cluster, service: str) -> None:
    wait_until(lambda: not running(cluster, service), deadline=SECONDS, pause=0.1, waiting_for=f"{service} to end")


def log(cluster: Cluster, service: str) -> str:
    return docker("logs", container(cluster, service))


@cache
def build_test_image(name: str) -> str:
    """Build the image in tests/images/NAME and return its tag."""
    docker(
        "build", "--quiet", "--force-rm", "--tag", f"haop-test-{name}", str(Path(__file__).parents[2] / "images" / name)
    )
    return f"haop-test-{name}"


def with_image(cluster: Cluster, image: str) -> Cluster:
    """Set another image for the nodes and reload the cluster."""
    config = cluster.project.root / "haop.toml"
    config.write_text(re.sub(r'(?m)^(# )?image = "postgres:.*', f'image = "{image}"', config.read_text()))
    return loaded(cluster.project.root)
