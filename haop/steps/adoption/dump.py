"""Adopts a PostgreSQL that is too old for a cluster, by restoring its dump into a new volume with a newer version.

The rehearsal dumps the running server. The final dump is of a server on a copy of the stopped one's files, so no client
can write meanwhile, and the old volume is only read. The steps are in `templates/adoption/adopt.sh.j2`.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import PurePosixPath

from haop.application.adoption_record import AdoptedVolume
from haop.clients.docker import selinux
from haop.clients.docker.containers import Containers
from haop.clients.docker.helpers import run_isolated
from haop.clients.postgres.connection import query
from haop.core.operations.init import newest_image
from haop.core.project import rendering
from haop.core.runtimes.compose.preflight import pull_missing
from haop.core.runtimes.jobs import RunningJob, StepFailed, values
from haop.errors import Refused
from haop.model import settings as session
from haop.model.config import secret_settings
from haop.model.config.sections import image_layout
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.versions import POSTGRES_VERSIONS, SUPPORTED
from haop.steps.adoption.facts import OldContainer, OldServer, Remark
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress

STEPS = ("copy", "serve", "checksum", "rehearse", "restore")  # each has a container CLUSTER-adopt-STEP

# What a rehearsal lacks: the stop of the old server, and the start of its copy and of db1.
_RESTART_SECONDS = 4.0
_VOLUME, _OLD, _SCRATCH = "/haop-volume", "/haop-old", "/haop-scratch"
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID")
# The settings that a dump or its restore may need, besides those of extensions.
_NEEDED = {"shared_preload_libraries", "max_connections", "max_locks_per_transaction", "max_prepared_transactions",
    "maintenance_work_mem", "max_stack_depth"}  # fmt: skip
_REJECTED = """
while IFS= read -r line; do
    printf '%s\\n' "$line" >/tmp/one.conf
    postgres -C port -c config_file=/tmp/one.conf -D / >/dev/null 2>&1 || echo "${line%% *}"
done </tmp/all.conf
"""


@dataclass(frozen=True, slots=True)
class DumpTarget:
    """The version of the new cluster, and its image; None: the official one."""

    postgres: int
    image: str | None


def choose_target(
    containers: Containers,
    old: OldContainer,
    postgres: int | None,
    image: str | None,
    progress: Progress,
    *,
    platform: str | None,
) -> DumpTarget:
    """Choose the version and the image to restore into, and pull the image.

    The default is the version of `haop init`, in the old image's variant.

    Raises:
        Refused: the image cannot be pulled, or has another version or an unsupported one.
    """
    if postgres and postgres not in POSTGRES_VERSIONS:
        raise Refused(f"--postgres {postgres}: haop runs PostgreSQL {SUPPORTED}", hint="choose one of these")
    if not image:
        postgres = newest_image(postgres)
        image = f"postgres:{postgres}-alpine" if "alpine" in old.image_name.rpartition(":")[2] else None
    name = image or f"postgres:{postgres}"
    pull_missing(containers, name, progress.step, platform)
    found = dict(entry.partition("=")[::2] for entry in containers.image_environment(name)).get("PG_MAJOR", "")
    if not found.isdigit() or int(found) not in ([postgres] if postgres else POSTGRES_VERSIONS):
        has = f"has PostgreSQL {found}" if found else "is not compatible with the official postgres image"
        raise Refused(f"the image {name} {has}", hint=f"name one of PostgreSQL {postgres or SUPPORTED}: --image")
    return DumpTarget(int(found), image)


def rejected_settings(containers: Containers, chosen: DumpTarget, settings: Mapping[str, str]) -> list[str]:
    """Return the names of the settings whose name or value the new version rejects."""
    file = PurePosixPath("/tmp/all.conf"), settings_text(settings)  # noqa: S108 - in a temporary container
    _, output = containers.run_once(chosen.image or f"postgres:{chosen.postgres}", ["sh", "-c", _REJECTED], file) or (
        0,
        "",
    )
    return [name for name in output.split() if name in settings]


@dataclass(frozen=True, slots=True, kw_only=True)
class DumpTransfer:
    """The dump of an old server's databases, and its restore into the volume of db1."""

    containers: Containers
    spec: ClusterSpec
    old: OldContainer
    server: OldServer
    taken: AdoptedVolume

    def rehearse(self, password: str, progress: Progress) -> tuple[int, list[Remark]]:
        """Test a dump and restore of the running server on throwaway data.

        Returns the estimated seconds of the real outage, and pg_dump's warnings.

        Raises:
            Refused: with the errors of the restore.
        """
        begun, network = SYSTEM_CLOCK.monotonic(), f"container:{self.old.id}"
        try:
            with progress.step(f"rehearse the dump and its restore into PostgreSQL {self.spec.postgres}") as report:
                with _job_on_old_volume(self.containers, self.spec, self.old.image, self.taken, "copy") as job:
                    job.until()
                lines = self._run_on_new_image(
                    "rehearse", report, network, {"HAOP_PASSWORD": password, "HAOP_VOLUME": _SCRATCH}, {}
                )
        except StepFailed as error:
            hint = "correct that in the old database; or choose another version or image: --postgres, --image"
            raise Refused(f"the rehearsal failed; {self.old.name} is unchanged: {error.message}", hint=hint) from error
        warnings = dict.fromkeys(values(lines, "warning"))
        seconds = round(SYSTEM_CLOCK.monotonic() - begun + _RESTART_SECONDS)
        return seconds, [Remark(code="dump-warning", message=f"pg_dump says: {each}") for each in warnings]

    def run(self, setup: tuple[str, Mapping[str, str]], progress: Progress) -> str:
        """Dump a copy of the stopped server's data, restore the dump into db1's volume, and compare the rows.

        Returns the `checksum` of the old data directory.

        Args:
            setup: a script of psql for the restored server, and its variables.
            progress: reports each step.

        Raises:
            HaopError: a step failed, or the restored databases differ from the old ones.
        """
        script, variables = setup
        paths = image_layout(self.spec.postgres, adopted=True)
        environment = {**variables, "HAOP_SETUP": script, "HAOP_VOLUME": _VOLUME}
        environment["PGDATA"] = _VOLUME + paths.data.removeprefix(paths.mount)
        with _job_on_old_volume(
            self.containers, self.spec, self.old.image, self.taken, "serve", environment=self._environment
        ) as old_server:
            with progress.step(f"start PostgreSQL {self.old.version} on a copy of {self.taken.volume}"):
                (found,) = values(old_server.until("serving"), "checksum")
            with progress.step(f"restore its dump into PostgreSQL {self.spec.postgres}, compare the rows") as report:
                network = f"container:{self.spec.name}-adopt-serve"
                self._run_on_new_image(
                    "restore", report, network, environment, {self.spec.application.volumes["db1"]: _VOLUME}
                )
        return found

    def _run_on_new_image(
        self,
        step: str,
        report: Callable[[str], None],
        network: str,
        more: Mapping[str, str],
        volumes: Mapping[str, str],
    ) -> list[str]:
        encoding, collate, ctype = self.server.locale
        options = (f"--encoding={encoding}", "--locale=C", f"--lc-collate={collate}", f"--lc-ctype={ctype}")
        output = run_isolated(
            self.containers,
            node_image(self.spec),
            _argv(self.spec, step, *options),
            lambda line: report(line.removeprefix("haop: ")) if line.startswith("haop: ") else None,
            environment={**self._environment, **more},
            folders={},
            volumes_from=None,
            capabilities=_CAPABILITIES,
            purpose=f"adopt-{step}",
            writable=volumes,
            network=network,
            platform=self.spec.compose.platform,
        )
        with closing(output):
            return RunningJob(output).until()

    @property
    def _environment(self) -> dict[str, str]:
        needed = {*_NEEDED, *session.OF_RESULTS}
        parameters = secret_settings.resolved(self.spec.parameters, secret_settings.split(self.server.settings)[1])
        settings = session.OF_RESULTS | {
            name.lower(): value for name, value in parameters.items() if name.lower() in needed or "." in name
        }
        return {
            "HAOP_SETTINGS": settings_text(settings),
            "HAOP_SUPERUSER": self.server.superuser,
            "HAOP_LOGIN": self.old.login,
            "HAOP_PORT": str(self.server.port),
            "HAOP_OPTIONS": session.libpq_options(session.restore_settings(self.spec.postgres)),
            "HAOP_CONTENTS": query("upgrade/contents"),
            "HAOP_CHECKSUMS": "yes",
        }


def checksum(containers: Containers, spec: ClusterSpec, data_volume: AdoptedVolume) -> str:
    """Return a checksum that changes whenever a server starts on the old data directory."""
    with _job_on_old_volume(containers, spec, node_image(spec), data_volume, "checksum") as job:
        return values(job.until(), "checksum")[0]


@contextmanager
def _job_on_old_volume(
    containers: Containers,
    spec: ClusterSpec,
    image: str,
    data_volume: AdoptedVolume,
    step: str,
    *,
    environment: Mapping[str, str] | None = None,
) -> Iterator[RunningJob]:
    selinux.share(containers.client, image, data_volume.volume)
    output = run_isolated(
        containers,
        image,
        _argv(spec, step),
        lambda _: None,
        environment={**(environment or {}), "HAOP_VOLUME": _SCRATCH, "HAOP_OLD": f"{_OLD}/{data_volume.before}"},
        folders={data_volume.volume: _OLD},
        volumes_from=None,
        capabilities=_CAPABILITIES,
        purpose=f"adopt-{step}",
    )
    with closing(output):
        yield RunningJob(output)


def _argv(spec: ClusterSpec, *arguments: str) -> tuple[str, ...]:
    return "sh", "-c", rendering.script("adoption/adopt.sh", spec), "adopt.sh", *arguments


def settings_text(settings: Mapping[str, str]) -> str:
    """Return the settings as lines of `postgresql.conf`, skipping values with a line break."""
    escaped = {name: value.replace("\\", "\\\\").replace("'", "''") for name, value in settings.items()}
    return "".join(f"{name} = '{value}'\n" for name, value in escaped.items() if "\n" not in value)
