"""Runs the steps of `templates/upgrade/upgrade.sh.j2` on a node's disk."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager

from haop.core.cluster import Cluster
from haop.core.engines.base import Upgradable
from haop.core.project import rendering
from haop.core.runtimes.jobs import RunningJob
from haop.errors import OtherVersion, Refused
from haop.model.config.spec import node_image
from haop.model.service import Job
from haop.system.progress import Progress


def get_programs(cluster: Cluster, progress: Progress) -> None:
    """Get the programs with which the steps and the nodes of that cluster run.

    Raises:
        Refused: they are missing, or reject the settings.
    """
    try:
        if isinstance(cluster.engine, Upgradable):
            cluster.engine.prepare_upgrade(progress)
        cluster.runtime.check_programs(cluster.settings(), progress.step)
    except OtherVersion as error:  # its words are about haop.toml, which does not name these programs yet
        spec = cluster.project.spec
        name = f"the image {node_image(spec)}" if cluster.deployment.in_containers else spec.local.bindir
        raise Refused(
            f"{name} has PostgreSQL {error.found}, not {spec.postgres}",
            hint=f"name programs of PostgreSQL {spec.postgres}; or, if you want that version: --to {error.found}",
        ) from error


@contextmanager
def started(
    cluster: Cluster,
    node: str,
    *arguments: str,
    environment: Mapping[str, str] | None = None,
    say: Callable[[str], None] = lambda _: None,
) -> Iterator[RunningJob]:
    """Yield a job that runs an upgrade step with the cluster's binaries, from the first `until` to the block's end."""
    job = Job(
        name=f"upgrade-{arguments[0]}-{node}",
        script=rendering.script("upgrade.sh", cluster.project.spec),
        arguments=arguments,
        environment=environment or {},
        has_network=arguments[0] in {"clone", "readmit"},
        image=cluster.engine.image if isinstance(cluster.engine, Upgradable) else None,
    )

    def report(line: str) -> None:
        if line.startswith("haop: "):
            say(line.removeprefix("haop: "))

    with closing(cluster.runtime.run_job(node, job, report)) as output:
        yield RunningJob(output)


def run(cluster: Cluster, node: str, *arguments: str, environment: Mapping[str, str] | None = None) -> list[str]:
    """Run a step to its end; returns its lines. Raises the errors of `RunningJob.until`."""
    with started(cluster, node, *arguments, environment=environment) as job:
        return job.until()
