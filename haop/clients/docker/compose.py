"""Runs `docker compose` for one project: creates and removes containers, networks and volumes."""

import os
import re
import shlex
import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from haop.errors import BadConfiguration, CommandFailed, Refused
from haop.model.service import Service
from haop.model.text import shortened
from haop.system.programs import run, watch

# The oldest tested version; 2.20 introduced `up --no-start` and the long syntax of secrets.
_OLDEST = (2, 20)
# The variables that `docker` needs. No others: a POSTGRES_PASSWORD in the operator's shell would override .env.
_PASSED_ENV = (
    "HOME",
    "DOCKER_HOST",
    "DOCKER_CONTEXT",
    "DOCKER_CONFIG",
    "DOCKER_TLS_VERIFY",
    "DOCKER_CERT_PATH",
    "DOCKER_BUILDKIT",
    "XDG_RUNTIME_DIR",
    "XDG_CONFIG_HOME",
    "SSH_AUTH_SOCK",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
)

# In the log of a build, by BuildKit or by the legacy builder: the start of a step, and what its program prints.
_STEP = re.compile(r"#\d+ \[|Step \d+/\d+ :")
_OUTPUT = re.compile(
    r"(#\d+ \d+\.\d+ |(?![#>-]|\d|\[|ERROR|Dockerfile:|failed to solve|The command|Removing|Service|Image|target))"
    r"(?P<text>.+)"
)
_OLD_BUILDX = re.compile(r"requires (buildx [\d.]+ or later)")
_COLOUR = re.compile(r"\x1b\[\d*m")
_UNREADABLE = re.compile(r"failed to read (.*?): line \d+: (unterminated quoted value|unexpected character)?")
_BAD_TEMPLATE = re.compile(r"invalid interpolation format for [\w.-]*\w|Invalid template")


def reason_without_values(output: str) -> str | None:
    """Return what to report instead of an error in which Compose quotes a variable's value; None for other errors."""
    if found := _UNREADABLE.search(output):
        return f"Docker Compose cannot read {found[1]}: {found[2] or 'invalid syntax'}"
    if found := _BAD_TEMPLATE.search(output):
        return f"Docker Compose cannot expand a $ in a value: {found[0]}"
    return None


@contextmanager
def _without_env_values() -> Iterator[None]:
    """Replace an error of Compose that quotes `.env` by one without values.

    Compose quotes the line of `.env` that it cannot read, which may have a secret.
    """
    try:
        yield
    except CommandFailed as error:
        if message := reason_without_values(error.output):
            hint = "each line needs the form KEY=value, and each quote its end; put a value with $ in single quotes"
            raise BadConfiguration(message, hint=hint) from None
        raise


def with_usable_builder[T](attempt: Callable[[Mapping[str, str]], T]) -> T:
    """Run a Compose command, and repeat it with Docker's classic builder if Compose refuses the installed buildx.

    Compose 2.40.2 and later refuse that of Debian 13. `attempt` gets the variables to add to its environment.
    """
    try:
        return attempt({})
    except CommandFailed as error:
        if not (refusal := _OLD_BUILDX.search(error.output)):
            raise
    try:
        return attempt({"DOCKER_BUILDKIT": "0"})
    except CommandFailed as error:
        error.hint = f"Compose refuses the installed buildx; if the build needs BuildKit, install {refusal[1]}"
        raise


class Compose:
    """One stack: its `compose.yaml`, the project's `.env`, and the address of a remote Docker engine, if any."""

    def __init__(self, file: Path, env: Path, engine: str | None = None) -> None:
        self._engine = {"DOCKER_HOST": engine} if engine else {}
        self._argv = ("docker", "compose", "--env-file", str(env), "--file", str(file), "--progress", "plain")
        self._files = file, env
        self._hashed: tuple[list[bytes], dict[str, str]] | None = None  # the files, and their services' hashes
        self._hashing = threading.Lock()

    def run(self, *arguments: str, report: Callable[[str], None]) -> None:
        """Run a Compose command; `report` receives each line of its progress.

        Raises:
            CommandFailed: with the last lines of its output.
        """

        def attempt(builder: Mapping[str, str]) -> None:
            argv, environment = (*self._argv, *arguments), {**docker_environment(), **self._engine, **builder}
            watch(argv, lambda line: None if reason_without_values(line) else report(line), environment=environment)

        with _without_env_values():
            with_usable_builder(attempt)

    def build(
        self, services: Sequence[Service], has_image: Callable[[str], bool], report: Callable[[str], None]
    ) -> None:
        """Build each missing image once, for its first service: with BuildKit two builds of one tag fail at times.

        Raises:
            CommandFailed: with the last lines of its output.
        """
        builders = {each.image: each for each in reversed(services) if each.build and each.image}
        missing = [each for image, each in builders.items() if not has_image(image)]
        if names := [each.name for each in missing if not each.fallback_base]:
            self._build(names, report)
        for service in (each for each in missing if each.fallback_base):
            try:
                self._build([service.name], report)
            except CommandFailed:
                report(f"build {service.name} on {service.fallback_base} instead")
                self._build([f"--build-arg=BASE={service.fallback_base}", service.name], report)

    def _build(self, arguments: Sequence[str], report: Callable[[str], None]) -> None:
        with _with_cause(report) as noting:
            self.run("build", *arguments, report=noting)

    def hashes(self) -> dict[str, str]:
        """Return the hash of each service's configuration, as in the labels of Compose's containers."""
        with self._hashing:  # a second thread gets the answer of the first
            return self._hashes()

    def _hashes(self) -> dict[str, str]:
        contents = self._contents()
        if contents and self._hashed and self._hashed[0] == contents:
            return self._hashed[1]
        with _without_env_values():
            output = run((*self._argv, "config", "--hash", "*"), environment=docker_environment() | self._engine).stdout
        hashes = dict(line.split() for line in output.splitlines() if line.strip())
        if contents == self._contents():  # another thread may have written them meanwhile
            self._hashed = contents, hashes
        return hashes

    def _contents(self) -> list[bytes]:
        with suppress(OSError):  # Compose reports it
            return [file.read_bytes() for file in self._files]
        return []


def pull(image: str, engine: str | None, report: Callable[[str], None], platform: str | None = None) -> None:
    """Pull an image on that engine or the default one, with the logins of the `docker` command.

    Raises:
        CommandFailed: with the last lines of its output.
    """
    argv = ("docker", "pull", *([f"--platform={platform}"] if platform else []), image)
    watch(argv, report, environment=docker_environment() | ({"DOCKER_HOST": engine} if engine else {}))


def send(image: str, source: str | None, target: str | None, report: Callable[[str], None]) -> None:
    """Copy an image from one engine to another; None is the default one.

    Raises:
        CommandFailed: with the last lines of its output.
    """
    copy = 'docker ${2:+--host "$2"} save "$1" | docker ${3:+--host "$3"} load'
    watch(("sh", "-c", copy, "sh", image, source or "", target or ""), report, environment=docker_environment())


def pipe(sender: tuple[str, Sequence[str]], receiver: tuple[str, Sequence[str]]) -> None:
    """Feed the output of one temporary container to another. Each is an engine, and the arguments of `docker run`.

    Raises:
        CommandFailed: the receiver has failed; it must notice an input that is cut short.
    """
    start = ("docker", "run", "--rm", "--interactive", "--network=none", "--log-driver=none", "--no-healthcheck")
    commands = (shlex.join((start[0], "--host", engine, *start[1:], *rest)) for engine, rest in (sender, receiver))
    watch(
        ("sh", "-c", " | ".join(commands)),
        lambda _line: None,
        environment=docker_environment() | {"DOCKER_CONTEXT": ""},
    )


def build(
    image: str,
    folder: Path,
    arguments: Mapping[str, str],
    report: Callable[[str], None],
    *,
    stage: str | None = None,
    engine: str | None = None,
) -> None:
    """Build an image that no Compose file names, on that engine or the default one.

    Raises:
        CommandFailed: with the last lines of its output.
    """
    options = [f"--build-arg={name}={value}" for name, value in arguments.items()]
    options += [f"--target={stage}"] if stage else []
    argv = ("docker", "build", "--force-rm", "--tag", image, *options, str(folder))
    with _with_cause(report) as noting:
        watch(argv, noting, environment=docker_environment() | ({"DOCKER_HOST": engine} if engine else {}))


@contextmanager
def _with_cause(report: Callable[[str], None]) -> Iterator[Callable[[str], None]]:
    """Add the output of a failed build step to the block's error; yield the callback that collects that output.

    A failed build ends with its instruction and an exit code; the reason is in the output of that step.
    """
    printed: deque[str] = deque(maxlen=3)

    def note(line: str) -> None:
        report(line)
        text = _COLOUR.sub("", line).strip()
        if _STEP.match(text):
            printed.clear()
        elif found := _OUTPUT.fullmatch(text):
            printed.append(found["text"])

    try:
        yield note
    except CommandFailed as error:
        end = _COLOUR.sub("", error.output)
        cause = " / ".join(line for line in dict.fromkeys(printed) if line not in end)
        if not cause:
            raise
        output = f"{cause} / {shortened(end, 300)}"
        message = f"docker failed with exit code {error.returncode}: {output}"
        raise CommandFailed(message, hint=error.hint, output=output) from error


def check_version() -> None:
    """Refuse to continue without Compose v2.

    Raises:
        Refused: Compose is missing or too old.
    """
    hint = "install the Compose plugin: https://docs.docker.com/compose/install/"
    try:
        output = run(("docker", "compose", "version", "--short"), environment=docker_environment()).stdout.strip()
    except CommandFailed as error:
        raise Refused("`docker compose` does not work: Docker Compose v2 is not installed", hint=hint) from error
    # A build without a number, such as conda-forge's "dev", is not known to be too old.
    if (found := re.match(r"v?(\d+)\.(\d+)", output)) and (int(found[1]), int(found[2])) < _OLDEST:
        raise Refused(f"Docker Compose {output} is too old", hint=f"haop needs 2.20 or newer; {hint}")


def docker_environment() -> dict[str, str]:
    """Return the variables of haop's environment that the `docker` command needs."""
    return {name: os.environ[name] for name in _PASSED_ENV if name in os.environ}
