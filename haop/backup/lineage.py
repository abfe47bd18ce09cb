"""Lines of descent: clusters that began with the same backups, such as production and a rehearsal. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from haop.backup import repository
from haop.backup.repository import Repository, local_time

ORIGINAL = "original"  # the line of the cluster that was not restored from backups
_NEVER = datetime.min.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True, kw_only=True)
class Line:
    """What one cluster has written."""

    name: str
    repository: Repository
    born: datetime | None = None  # None: it is the original
    alive: datetime | None = None  # when it last wrote
    commit: datetime | None = None  # its last one, if that was looked for and found

    def __str__(self) -> str:
        origin = f"restored from backups at {local_time(self.born)}" if self.born else "the first cluster"
        if self.commit:
            return f"{self.name}: {origin}; last commit at {local_time(self.commit)}"
        return f"{self.name}: {origin}" + (f"; last written at {local_time(self.alive)}" if self.alive else "")


def parse(printed: Iterable[str]) -> Sequence[Line]:
    """Read what `offsite.sh list` prints: the lines that have anything, the oldest first."""
    sections: list[tuple[list[str], list[str]]] = []
    for text in printed:
        if text.startswith("line "):
            sections.append((text.split()[1:], []))
        elif sections:
            sections[-1][1].append(text)
    found = []
    for (name, *times), texts in sections:
        content = repository.parse(texts)
        seconds = [int(each) for each in times if each.isdecimal() and len(each) <= 10]
        born, alive = (datetime.fromtimestamp(each, UTC) for each in seconds) if len(seconds) == 2 else (None, None)
        # A store of format 2 has no file "writer".
        alive = alive or max((each.written for each in content.segments.values()), default=None)
        if name != ORIGINAL:
            born = born or datetime.strptime(name[:16], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
        if content.segments or content.backups:
            found.append(Line(name=name, repository=content, born=None if name == ORIGINAL else born, alive=alive))
    return sorted(found, key=lambda line: line.born or _NEVER)


def living(lines: Sequence[Line]) -> Sequence[Line]:
    """Those that may be production: a line has ended if another one was born after it last wrote."""
    return [
        line
        for line in lines
        if not any(other is not line and other.born and other.born >= (line.alive or _NEVER) for other in lines)
    ] or lines[-1:]


def obvious(lines: Sequence[Line]) -> Line | None:
    """The oldest line if it also has the last commit: it has outlived what was restored from it."""
    oldest, *others = sorted(lines, key=lambda line: line.born or _NEVER)
    is_last = oldest.commit and all((other.commit or other.alive or _NEVER) < oldest.commit for other in others)
    return oldest if is_last else None
