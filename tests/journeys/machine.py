"""The owner's machine: a shell in the folder of the stack, an editor, and the power switch."""

import json
import shlex
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil

_PROGRAMS = {"haop": (sys.executable, "-m", "haop"), "docker": ("docker",)}
_STARTED_AT_BOOT = ("always", "unless-stopped")


class Machine:
    """It shares the Docker engine with other tests. What belongs to it is what was started from below `folder`."""

    def __init__(self, folder: Path, command_seconds: float = 900) -> None:
        self.folder, self.command_seconds = folder, command_seconds

    def run(self, line: str) -> str:
        """The output of a command line that must succeed."""
        done = self.attempt(line)
        assert done.returncode == 0, f"{line}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        """Run a command line of `haop` or `docker`, without a terminal."""
        program, *arguments = shlex.split(line)
        return subprocess.run(
            (*_PROGRAMS[program], *arguments),
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=self.command_seconds,
            check=False,
        )

    def read(self, file: str) -> str:
        return (self.folder / file).read_text()

    def append(self, file: str, *lines: str) -> None:
        (self.folder / file).write_text("\n".join((self.read(file), *lines, "")))

    def replace(self, file: str, old: str, new: str) -> None:
        text = self.read(file)
        assert old in text, f"{file} does not have {old}"
        (self.folder / file).write_text(text.replace(old, new))

    def reboot(self) -> None:
        """Kill all containers and haop's processes; start the containers that Docker would start at boot.

        Unlike in a power cut, the engine keeps running, and the kernel keeps what was written and not flushed.
        """
        running = self.containers()
        # These first: a guard must not see the containers die.
        for process in (killed := self.processes()):
            with suppress(psutil.NoSuchProcess):
                process.kill()
        psutil.wait_procs(killed, timeout=1)
        self.run(f"docker kill {' '.join(running)}")
        policies = {
            each["Name"]: each["HostConfig"]["RestartPolicy"]["Name"]
            for each in json.loads(self.run(f"docker inspect {' '.join(running)}"))
        }
        # At boot the engine ignores `depends_on`.
        self.run(f"docker start {' '.join(name for name in sorted(policies) if policies[name] in _STARTED_AT_BOOT)}")

    def containers(self) -> list[str]:
        """The names of the running containers."""
        listed = self.run("""docker ps --format '{{.Names}} {{.Label "com.docker.compose.project.working_dir"}}'""")
        rows = (line.partition(" ") for line in listed.splitlines())
        return sorted(name for name, _, folder in rows if Path(folder).is_relative_to(self.folder))

    def processes(self) -> list[psutil.Process]:
        """What haop has left running outside containers, such as the guard."""
        python = str(Path(sys.executable).resolve())
        return [
            process
            for process in psutil.process_iter(["exe", "cmdline"])
            if process.info["exe"] == python
            and any(Path(word).is_relative_to(self.folder) for word in process.info["cmdline"] or ())
        ]
