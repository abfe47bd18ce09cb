"""The shell and the Python, each with its own repository and its own prefix in one S3 mock.

Both get the same clock and the same tokens, so they have to give their objects the same names. That clock stands still
during a step, and is in the past: a file with a later time was written in the present step.
"""

import gzip
import itertools
import os
import re
import shutil
import subprocess
import sys
import tarfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import unquote

from haop.backup.store.rules import journal
from haop.backup.store.worker import log, timers, writer
from haop.errors import HaopError
from tests.backup.differential import scripts
from tests.backup.made_up import Machine
from tests.backup.store import BUCKET, Store
from tests.checkout import ROOT

BATCH_SIZE = 6
STEP_SECONDS = 100
KEEP_SECONDS = 36_030  # No object's age is within half a minute of this, or of its double.
_BEGINNING = 1_770_000_000
_EMPTY_OBJECT = 32  # bytes, once it is encrypted
DATE = 'date() { if [ "$*" = +%s ]; then echo "$EPOCHSECONDS"; else command date "$@"; fi; }\n'
_STEPS = """
random() { echo >>tokens; printf '%04x0000\\n' "$(wc -l <tokens)"; }
mkdir "$state"; connect; said=
while read -r EPOCHSECONDS step <&3; do
    begun=$EPOCHSECONDS failing=$EPOCHSECONDS
    seen_by_copy_changed_configuration=  # with only one round between two listings, it would skip a comparison
    if "$step" >>log 2>errors </dev/null; then echo; else rclone_error errors; fi
done 3<&0
"""


class StandingClock:
    def __init__(self):
        self.seconds, self.ticks = _BEGINNING, itertools.count()

    def now(self):
        return datetime.fromtimestamp(self.seconds, UTC)

    def of_store(self):
        """The versions of one object need different times."""
        return self.now().replace(tzinfo=None) + timedelta(milliseconds=next(self.ticks))


class Side(Machine):
    def __init__(self, folder: Path, store: Store, clock: StandingClock):
        self.prefix, self.clock = f"{folder.parent.name}-{folder.name}", clock
        super().__init__(folder, store.url, HAOP_STORE=f"{BUCKET}/{self.prefix}", HAOP_KEEP=str(KEEP_SECONDS))
        self.rclone = self.connect()

    def states(self) -> dict[str, object]:
        """The files `offsite.*`, without what depends on the prefix or on the program that compresses."""
        states = {str(path.relative_to(self.home)): path.read_text() for path in self.home.rglob("offsite.*")}
        for name in [name for name in states if name.endswith("offsite.stored")]:
            heading, *lines = states[name].splitlines()
            if not any(line.startswith("reached ") for line in lines):
                lines = []  # Before the first upload of WAL, dash ends this file after its heading.
            states[name] = heading.split()[1], sorted({re.sub(r" [1-9]\d*$", " some", line) for line in lines})
        return states

    def settle(self):
        """Give the clock's time to the files that the last step has written, and whose times matter."""
        names = ("listed.*", "pruned.*", "announced", "sound")
        for path in (
            *self.home.rglob("offsite.*"),
            *(path for name in names for path in self.folder.glob(f"state/{name}")),
        ):
            if path.stat().st_mtime > time.time() - 86400:
                os.utime(path, (self.clock.seconds, self.clock.seconds))

    def command(self, *arguments, **variables) -> subprocess.CompletedProcess:
        environment = {**self.environment, "HAOP_REPOSITORY": str(self.folder / "fetched"), **variables}
        (self.folder / "fetched").mkdir(exist_ok=True)
        argv = (*self.program, *arguments)
        return subprocess.run(argv, env=environment, cwd=ROOT, capture_output=True, text=True, check=False)


class Shell(Side):
    def __init__(self, folder: Path, store: Store, clock: StandingClock, stack: ExitStack):
        super().__init__(folder, store, clock)
        script = scripts.offsite_script(scripts.LAST_SHELL)
        self.put("../offsite.sh", script)
        functions = script.partition("# --- The commands.")[0]
        for old, new in (
            ("batch_size=360", f"batch_size={BATCH_SIZE}"),
            ('[ "$1" -gt -600 ]', "true"),
            ('--min-age "${2}s"', '--min-age "$(($(command date +%s) - EPOCHSECONDS + $2))s"'),
        ):
            functions = scripts.replaced(functions, old, new)
        self.put("../steps.sh", functions + DATE + _STEPS)
        self.program, self._running = ("sh", folder / "offsite.sh"), stack.enter_context(ExitStack())

    @property
    def is_lost(self):
        return (self.folder / "state/lost").exists()

    def restart(self):
        self._running.close()
        shutil.rmtree(self.folder / "state", ignore_errors=True)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
        shell = subprocess.Popen(("sh", "steps.sh"), cwd=self.folder, env=self.environment, **pipes)
        self._shell = self._running.enter_context(shell)

    def run(self, task) -> tuple[str, list[str]]:
        self.put("../log", "")
        self._shell.stdin.write(f"{self.clock.seconds} {task}\n")
        error = self._shell.stdout.readline()
        assert error, (self.folder / "errors").read_text()
        logged = (self.folder / "log").read_text()
        error, logged = (text.replace("lineage", "backup history") for text in (error, logged))  # Today's term.
        return error.strip(), re.findall(r"\] (\w+:  haop: .*)", logged)


class Python(Side):
    program = (sys.executable, "-m", "haop.backup.store.worker")

    def __init__(self, folder: Path, store: Store, clock: StandingClock, monkeypatch):
        super().__init__(folder, store, clock)
        self._logged, tokens = [], (f"{number:04x}0000" for number in itertools.count(1))
        monkeypatch.setattr(journal, "BATCH_SIZE", BATCH_SIZE)
        monkeypatch.setattr(timers, "_AHEAD_SECONDS", float("inf"))
        monkeypatch.setattr(writer, "new_token", lambda: next(tokens))
        monkeypatch.setattr(log, "write", lambda level, text: self._logged.append(f"{level}:  haop: {text}"))

    @property
    def is_lost(self):
        return self._tasks.session.is_lost

    def restart(self):
        self._tasks = self.new_tasks(self.clock)

    def run(self, task) -> tuple[str, list[str]]:
        self._logged = []
        try:
            getattr(self._tasks, task)(*([self.clock.seconds] if task == "copy_changes" else []))
        except HaopError as error:
            return error.message, self._logged
        return "", self._logged


@dataclass
class Outcome:
    """What one side has done in one step."""

    has_failed: bool
    is_lost: bool
    writes: list[tuple[str, str]]  # "upload", "withdraw" or "delete", and the path
    logged: list[str]
    states: dict[str, object]


class Pair:
    """Runs each step on both sides, and requires the same outcome."""

    def __init__(self, folder: Path, store: Store, stack: ExitStack, monkeypatch):
        self.store, self.clock = store, StandingClock()
        monkeypatch.setattr("moto.s3.models.utcnow", self.clock.of_store)
        self.shell = Shell(folder / "shell", store, self.clock, stack)
        self.python = Python(folder / "python", store, self.clock, monkeypatch)
        self.sides = (self.shell, self.python)
        self.requests = dict.fromkeys(self.sides, 0)
        self.writes: list[tuple[str, str]] = []
        self._names: dict[str, str] = {}

    def start(self):
        for side in self.sides:
            side.restart()
        assert not self.step("choose_line").has_failed

    def step(self, task: str, *, lost_answers: int = 0) -> Outcome:
        of_shell, of_python = self.both(task, lost_answers=lost_answers)
        for name, expected in vars(of_shell).items():
            assert getattr(of_python, name) == expected, f"{task}: {name}"
        self.writes += of_python.writes
        return of_python

    def both(self, task: str, *, lost_answers: int = 0) -> list[Outcome]:
        self.clock.seconds += STEP_SECONDS
        outcomes = []
        for side in self.sides:
            self.store.requests.clear()
            self.store.lost_answers, self.clock.ticks = lost_answers, itertools.count()
            error, logged = side.run(task)
            self.store.lost_answers, requests = 0, [*self.store.requests]
            self.requests[side] += len(requests)
            side.settle()
            outcomes.append(Outcome(bool(error), side.is_lost, self._writes(side, requests), logged, side.states()))
            print(f"  {side.folder.name} {task}: {len(requests)} requests, {outcomes[-1].writes} {error}")
        return outcomes

    def objects(self) -> dict[str, str]:
        """The keys of the Python's objects below its prefix, by their paths."""
        listed = self.store.bucket.objects.filter(Prefix=f"{self.python.prefix}/")
        keys = [entry.key.partition("/")[2] for entry in listed]
        return dict(sorted(zip(self._decrypted(keys), keys, strict=True)))

    def compare_contents(self):
        """Both stores have the same objects, and both programs read the same from the Python's."""
        for side in self.sides:
            shutil.rmtree(side.folder / "objects", ignore_errors=True)
            side.rclone.run("copy", "closed:", str(side.folder / "objects"))
        assert _tree(self.python.folder / "objects") == _tree(self.shell.folder / "objects")
        lines = self.read("list").splitlines()
        for name in [line.split()[1] for line in lines if line.startswith("line ")]:
            self._compare_lineage(name)

    def _compare_lineage(self, name: str):
        prefix = "" if name == "original" else f"lines/{name}/"
        paths = [path.removeprefix(prefix) for path in self.objects() if path.startswith(prefix)]
        backups = [path[8:24] for path in paths if re.fullmatch(r"backups/.*\.info", path)][-1:]
        segments = [path[4:28] for path in paths if re.match(r"wal/[0-9A-F]{24}", path)] or ["0" * 24]
        middle = segments[len(segments) // 2]
        for side in self.sides:
            shutil.rmtree(side.folder / "fetched")
        self.read("reached", name)
        self.read("configuration", name)
        self.read("verify", name, middle, *backups)
        self.read("fetch", name, middle, *backups)
        self.read("fetch_rest", name, middle)

    def read(self, *arguments: str) -> str:
        """Run a command of both programs on the Python's store, and require the same output and the same files."""
        results = []
        for side in self.sides:
            for kept in side.folder.glob("state/listing[.-]*[rn]"):
                kept.unlink()
            self.store.requests.clear()
            done = side.command(*arguments, HAOP_STORE=self.python.environment["HAOP_STORE"], HAOP_KEEP="")
            self.requests[side] += len(self.store.requests)
            reason = done.stderr.partition("haop: ")[2] or done.stderr.replace(".\n", "")
            printed = [sorted({*part.splitlines()} - {"format 3"}) for part in re.split("(?m)^(?=line )", done.stdout)]
            results.append((done.returncode, reason, printed, _tree(side.folder / "fetched")))
        for of_shell, of_python in zip(*results, strict=True):
            assert of_python == of_shell, arguments
        print(f"  {arguments}: exit code {done.returncode}, {len(results[1][3])} files {reason}")
        return done.stdout

    def _writes(self, side: Side, requests) -> list[tuple[str, str]]:
        # An archive from a pipe arrives in parts, and a POST completes it.
        changes = [
            (method, unquote(url.partition("?")[0]).removeprefix(f"/{BUCKET}/{side.prefix}/"), size)
            for method, url, size in requests
            if (method == "POST") == ("uploadId=" in url) and method not in {"GET", "HEAD"} and "?uploads" not in url
        ]
        writes = []
        for (method, _, size), path in zip(changes, self._decrypted([key for _, key, _ in changes]), strict=True):
            is_withdrawal = size == _EMPTY_OBJECT and "journal/" not in path
            writes.append(("delete" if method == "DELETE" else "withdraw" if is_withdrawal else "upload", path))
        return [write for _, group in itertools.groupby(writes, _unordered_group) for write in sorted(group)]

    def _decrypted(self, keys: list[str]) -> list[str]:
        if unknown := sorted({*keys} - self._names.keys()):
            printed = self.python.rclone.run("backend", "decode", "closed:", *unknown).decode()
            self._names.update(zip(unknown, printed.split(), strict=True))
        return [self._names[key] for key in keys]


def _unordered_group(write: tuple[str, str]) -> object:
    """The order within one call of rclone, or of the keys of an array of awk, is not defined."""
    kind, path = write
    if kind != "upload":
        return kind
    return match[0] if (match := re.search("abandoned/|backups/[^/]*/", path)) else object()


def _tree(folder: Path) -> dict[str, object]:
    return {str(path.relative_to(folder)): _content(path) for path in folder.rglob("*") if path.is_file()}


def _content(path: Path) -> object:
    content = path.read_bytes()
    if content and re.search(r"Z\.tar\.gz", path.name):
        with tarfile.open(path) as archive:
            return {member.name: hash(archive.extractfile(member).read()) for member in archive if member.isfile()}
    return hash(gzip.decompress(content) if content.startswith(b"\x1f\x8b") else content)
