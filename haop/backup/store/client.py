"""Runs commands of `offsite.sh` without a project. Nothing of a run lasts on this machine, but a pulled image."""

import shlex
import shutil
from dataclasses import dataclass
from typing import Self

from haop.backup.config import Offsite
from haop.backup.service import concise_errors
from haop.backup.store.access import StoreAccess
from haop.clients.docker import engine, script_container
from haop.core.project import Project, rendering
from haop.errors import Refused
from haop.system import programs

# The secrets stay in memory where the machine has /dev/shm.
_PREAMBLE = """set -eu
umask 077
folder=$(mktemp -d /dev/shm/haop.XXXXXX 2>/dev/null || mktemp -d)
trap 'rm -rf "$folder"' EXIT
trap 'exit 130' HUP INT TERM
cd "$folder"
mkdir secrets repository
export HOME="$folder" HAOP_SECRETS="$folder/secrets" HAOP_REPOSITORY="$folder/repository" HAOP_KEEP=
"""


@dataclass(frozen=True, slots=True)
class StoreClient:
    """Reaches a store from a temporary container of rclone's image, or with this machine's rclone."""

    access: StoreAccess
    in_container: bool | None = None  # where the offsite service will run; None: unknown
    image: str | None = None  # None: the default of `[offsite]`
    network: str | None = None  # Docker's network of the offsite service, if there is one already

    @classmethod
    def for_project(cls, access: StoreAccess, project: Project) -> Self:
        """Return a client that reaches the store as the project's offsite service would."""
        spec = project.spec
        present = spec.sidecars.get(Offsite.name)
        return cls(access, spec.deployment.in_containers, image=present.image if present else None, network=spec.name)

    def run(self, *arguments: str) -> str:
        """Run a command of `offsite.sh` with an empty repository, and return its output.

        Raises:
            Refused: rclone cannot run where it would reach the store.
            HaopError: the script failed.
        """
        uses_docker = self._uses_docker()
        script = self._script(arguments, in_container=uses_docker)
        with concise_errors():
            if uses_docker:
                return script_container.run(self.image or str(self.access.offsite.image), script, self.network)
            return programs.run(("sh", "-s"), stdin=script, timeout=None).stdout

    def _uses_docker(self) -> bool:
        address = self.access.endpoint or self.access.url
        if self.in_container and self.access.is_loopback:
            raise Refused(
                f"the offsite service cannot reach {address}: in its container, that address is the container itself",
                hint="name the store by an address that containers reach, best on another machine",
            )
        if self.in_container is False or self.access.is_loopback:
            if not shutil.which("rclone"):
                raise Refused(f"this machine has no rclone, with which to reach {address}", hint="install its package")
            return False
        try:
            engine.connect().close()
        except Refused as error:
            if shutil.which("rclone"):
                return False
            raise Refused(f"haop needs Docker or rclone to reach the store. {error}", hint=error.hint) from error
        return True

    def _script(self, arguments: tuple[str, ...], *, in_container: bool) -> str:
        """Return the shell's standard input. Its printf is built in, so no process has a secret as an argument."""
        files = {
            "offsite.sh": rendering.offsite_script(in_container=in_container),
            "secrets/key_id": self.access.key_id,
            "secrets/key": self.access.key,
            "secrets/password": self.access.password,
        }
        lines = [
            _PREAMBLE,
            *(f"export {name}={shlex.quote(value)}" for name, value in self.access.offsite.store_environment.items()),
            *(f"printf '%s\\n' {shlex.quote(text)} >{name}" for name, text in files.items()),
            f"sh offsite.sh {shlex.join(arguments)} </dev/null\n",
        ]
        return "\n".join(lines)
