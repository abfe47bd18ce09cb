"""Runs the steps of `templates/upgrade/upgrade.sh.j2` on a node's disk, and reads their output."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager

from haop.cluster import Cluster
from haop.engines.base import Upgradable
from haop.errors import HaopError, OtherVersion, Refused
from haop.model.config.spec import node_image
from haop.model.service import Job
from haop.model.text import one_line, shortened
from haop.project import rendering
from haop.system.progress import Progress


class StepFailed(HaopError):
    """A step has found a problem with the data or the programs."""


class RestoreFailed(StepFailed):
    """`pg_restore` has failed, by itself or as a part of `pg_upgrade`."""


class RunningJob:
    """A step that runs while its output is not read, too."""

    def __init__(self, output: Iterator[bytes]) -> None:
        self._lines = _lines(output)

    def until(self, word: str | None = None) -> list[str]:
        """Wait for that line, or for the end. Returns the lines before it.

        Raises:
            StepFailed: with the step's reason.
            HaopError: the step failed without one.
        """
        lines: list[str] = []
        try:
            for line in self._lines:
                if line == word:
                    return lines
                lines += [] if line == "." else [line]
        except HaopError:
            if problems := values(lines, "problem"):
                details = " / ".join(" ".join(line.split()) for line in values(lines, "detail"))
                message = f"{problems[0]}: {shortened(one_line(details), 1500)}" if details else problems[0]
                kind = RestoreFailed if "pg_restore: error" in details else StepFailed
                raise kind(message) from None
            raise
        if word:
            raise HaopError(f"a step of the upgrade ended before it said {word!r}")
        return lines


def values(lines: list[str], word: str) -> list[str]:
    """The rest of each line that begins with that word."""
    return [line.removeprefix(f"{word} ") for line in lines if line.startswith(f"{word} ")]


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
    """A step with the programs of that cluster. It begins with the first `until`, and ends with the context."""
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


def _lines(output: Iterator[bytes]) -> Iterator[str]:
    rest = b""
    for chunk in output:
        *complete, rest = (rest + chunk).split(b"\n")
        yield from (line.decode(errors="replace") for line in complete)
