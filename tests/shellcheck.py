"""Runs shellcheck on every script (templates are rendered first) and hadolint on every Dockerfile."""

import re
import subprocess
import sys
import tempfile
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from haop.addons.endpoint.config import SIDECARS as ENDPOINTS
from haop.addons.pooler.config import Pooler
from haop.addons.web.config import Redis
from haop.backup.config import Archive, Offsite
from haop.core.cluster import Cluster
from haop.core.operations.init import InitOptions, initialise
from haop.core.project import Project, load, rendering
from haop.guard.config import GuardService
from haop.model.config.endpoint import ProxySpec
from haop.model.config.spec import POSTGRES_VERSIONS, ClusterSpec, Durability, NodeSpec
from haop.monitoring.config import Monitoring
from haop.steps.follow.config import Link
from haop.system.files import shipped, template_sources
from tests import checkout

TEMPLATES = shipped("templates")
SIDECARS = (
    Archive(repository="/mnt/backups"),
    Offsite(store="bucket"),
    Pooler(),
    Redis(),
    Monitoring(),
    GuardService(),
    Link(),
)


def stacks(folder: Path) -> Iterator[tuple[str, dict[str, str]]]:
    """The files of `stack/` with every sidecar: on each runtime, of the oldest and newest version."""
    project = initialise(folder / "shop", InitOptions(runtime="compose")).project
    with (project.root / ".env").open("a") as env:
        env.writelines(f"{key}=unused\n" for key in Offsite.keys)
    for runtime in ("local", "compose"):
        for major, adopted, durability in (
            (min(POSTGRES_VERSIONS), "old", Durability.SYNC),
            (max(POSTGRES_VERSIONS), None, Durability.ASYNC),
        ):
            spec = ClusterSpec(
                name="shop",
                postgres=major,
                runtime=runtime,
                durability=durability,
                parameters={},
                nodes=(NodeSpec("db1", 5432, adopted if runtime == "compose" else None), NodeSpec("db2", 5433)),
                sidecars={each.name: each for each in SIDECARS if runtime in each.runtimes}
                | {kind.name: kind.of(ProxySpec()) for kind in ENDPOINTS},
            )
            upgrade = {
                name: rendering.script(name, spec)
                for name in ("upgrade.sh", "adoption/adopt.sh", "copy.sh", "diverged.sh", "last_commit.sh")
            }
            upgrade |= {name: rendering.script(name, spec) for name in ("endpoint/client.sh", "restore_sequences.sh")}
            yield f"{runtime}-{major}", Cluster.of(Project(project.root, spec)).stack() | upgrade
    project = initialise(folder / "spread", InitOptions(runtime="hosts", engine="patroni")).project
    with (project.root / "haop.toml").open("a") as config:
        config.write('\n[backup]\nrepository = "/mnt/backups"\n')
    spread = Cluster.of(load(project.root))
    yield "hosts", spread.stack() | {str(path): text for path, text in spread.services()["db1"].secrets.items()}


def rendered(folder: Path) -> list[Path]:
    """Write each distinct rendering of a script to a file."""
    files: dict[str, Path] = {}
    for variant, stack in stacks(folder):
        for name, text in stack.items():
            if name.endswith(".sh") and text not in files:
                files[text] = folder / variant / name
                files[text].parent.mkdir(parents=True, exist_ok=True)
                files[text].write_text(text)
    return list(files.values())


def unrendered(names: Collection[str]) -> set[str]:
    """The templates of scripts that are neither among these scripts nor included by one of them."""
    found = (path for name in names for path in TEMPLATES.rglob(f"{name}.j2"))
    seen = template_sources(*(str(path.relative_to(TEMPLATES)) for path in found))
    return {str(path.relative_to(TEMPLATES)) for path in TEMPLATES.rglob("*.sh*") if path not in seen}


def is_script(path: Path) -> bool:
    """Whether the file is a shell script, by its suffix or else its shebang."""
    return path.suffix == ".sh" or (not path.suffix and bool(re.match(rb"#!.*\b(ba)?sh\b", path.read_bytes())))


def main() -> int:
    files = checkout.files()
    hadolint = Path(sys.executable).parent / "hadolint"
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(2) as pool:
        scripts = rendered(Path(folder))
        if missed := unrendered({"/".join(path.relative_to(folder).parts[1:]) for path in scripts}):
            sys.exit(f"not checked: {', '.join(sorted(missed))}; render it in tests/shellcheck.py")
        commands = [
            *(("shellcheck", path) for path in scripts),  # the shebang selects the dialect
            ("shellcheck", *(path for path in files if is_script(path) and TEMPLATES not in path.parents)),
            (hadolint, *(path for path in files if path.name == "Dockerfile")),
        ]
        return max(pool.map(subprocess.call, commands))


if __name__ == "__main__":
    sys.exit(main())
