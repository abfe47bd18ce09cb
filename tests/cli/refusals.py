"""Runs commands that must be refused, and checks that they change nothing."""

import re
from dataclasses import dataclass
from pathlib import Path

from tests.conftest import Haop


def snapshot(where: Path) -> dict[str, tuple[int, bytes]]:
    """Each file and folder with its mode and content, except a lock and the data and logs of running servers."""
    found = {}
    for path in where.rglob("*"):
        name = str(path.relative_to(where))
        if not re.search(r"/\.haop/(local/\w+/(data|log)\b|guard/acting$)", f"/{name}"):
            found[name] = (path.stat().st_mode, path.read_bytes() if path.is_file() else b"")
    return found


@dataclass(frozen=True)
class Refusals:
    """Runs commands that must be refused."""

    haop: Haop
    folder: Path

    def __call__(self, *arguments: str, says: tuple[str, ...]) -> str:
        before = snapshot(self.folder)
        done = self.haop(*arguments)
        assert done.code == 2, done
        assert not done.out
        assert len(re.findall(r"^error: ", done.err, re.MULTILINE | re.IGNORECASE)) == 1, done.err
        assert "Traceback" not in done.err
        for words in says:
            assert words in done.err
        assert snapshot(self.folder) == before
        return done.err


def edit(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    assert re.search(old, text, re.MULTILINE), f"{old} is not in {path}"
    path.write_text(re.sub(old, new, text, count=1, flags=re.MULTILINE))
