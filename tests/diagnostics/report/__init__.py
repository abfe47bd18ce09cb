"""`haop report`, and how its tests read an archive."""

import base64
import json
import tarfile
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import quote


def report(haop, *, root: Path) -> dict[str, str]:
    """The files of a new report, by name."""
    path = root.parent / f"report-{len([*root.parent.iterdir()])}.tar.gz"
    done = haop("-C", str(root), "report", "--output", str(path))
    assert (done.code, done.out) == (0, f"{path}\n"), done.err
    assert path.stat().st_mode & 0o777 == 0o600
    with tarfile.open(path) as archive:
        files = {each.name.partition("/")[2]: archive.extractfile(each).read().decode() for each in archive}
    assert [*files] == ["manifest.json", *(part["name"] for part in parts(files) if part["included"])]
    return files


def parts(files: dict[str, str]) -> list[dict]:
    return json.loads(files["manifest.json"])["parts"]


def problems(files: dict[str, str]) -> dict[str, str]:
    return {part["name"]: part["problem"] for part in parts(files) if part["problem"]}


def forms(secret: str) -> list[str]:
    return [secret, quote(secret, safe=""), json.dumps(secret)[1:-1], base64.b64encode(secret.encode()).decode()[:-3]]


def leaks(files: dict[str, str], secrets: Iterable[str]) -> list[tuple[str, str]]:
    return [(name, form) for secret in secrets for form in forms(secret) for name in files if form in files[name]]
