"""What the application has acknowledged, and when. It is kept outside the hosts."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

FIRST_ROWS = 20_000
ROWS_PER_COMMIT = 10
SPREAD = 500  # a commit deletes one of so many of the first rows, which changes the visibility map of many pages


@dataclass(kw_only=True)
class Upload:
    path: str  # MOUNT/NAME
    content: str
    at: float
    is_wiped: bool = False  # an accident has emptied its mount
    is_held: bool = False  # and a snapshot that nothing has destroyed has the file

    @property
    def mount(self) -> str:
        return self.path.partition("/")[0]


@dataclass(frozen=True, kw_only=True)
class Fact:
    """What a script has printed on the machine since a time, such as the value of a variable."""

    script: str
    output: str
    at: float


@dataclass(kw_only=True)
class Ledger:
    """The number of a commit or a release is its index."""

    commits: list[float] = field(default_factory=list)
    releases: list[float] = field(default_factory=list)
    uploads: list[Upload] = field(default_factory=list)
    facts: list[Fact] = field(default_factory=list)
    # What was older is known to have reached the store: a later "no" does not take that back.
    rows_stored_until: float = 0
    files_stored_until: float = 0

    def wipe(self, mount: str) -> None:
        for each in (each for each in self.uploads if each.mount == mount and not each.is_wiped):
            each.is_wiped, each.is_held = True, each.at <= self.files_stored_until

    def go_on_with(self, commit: int, release: int, paths: Collection[str], outputs: Mapping[str, str]) -> None:
        """Forget what a restore has not brought back."""
        del self.commits[commit + 1 :], self.releases[release + 1 :]
        self.uploads = [replace(each, is_wiped=False) for each in self.uploads if each.path in paths]
        self.facts = [fact for fact in self.facts if outputs.get(fact.script) == fact.output]

    def lose_store(self) -> None:
        """Note that the store is another one, or has lost objects."""
        self.rows_stored_until = self.files_stored_until = 0
        for each in self.uploads:
            each.is_held = False


def statements(commit: int) -> str:
    """Return the SQL of a commit. It may be repeated if its answer is lost."""
    first = FIRST_ROWS + commit * ROWS_PER_COMMIT
    return f"""
        INSERT INTO orders SELECT generate_series({first + 1}, {first + ROWS_PER_COMMIT}) ON CONFLICT DO NOTHING;
        DELETE FROM orders WHERE id <= {FIRST_ROWS} AND id % {SPREAD} = {commit}"""


def rows_after(commit: int) -> set[int]:
    last = FIRST_ROWS + (commit + 1) * ROWS_PER_COMMIT
    return {each for each in range(1, last + 1) if each > FIRST_ROWS or each % SPREAD > commit}


def last_commit(rows: set[int]) -> int:
    """Return the number of the newest commit that has inserted one of these rows.

    >>> last_commit(rows_after(3))
    3
    """
    return (max(rows, default=0) - FIRST_ROWS - 1) // ROWS_PER_COMMIT
