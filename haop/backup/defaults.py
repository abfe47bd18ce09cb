"""The two defaults that cost uploads or downloads: the snapshots of the application's files, and the offsite drill.

Each is on where it can work. `haop up` measures it first, and then writes its key into `haop.toml`; until then the
parsed value is None. A large one waits for the owner's answer, because earlier releases did not record a no.
"""

from collections.abc import Iterator

from haop.backup.config import Archive, Offsite
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, advice
from haop.model.hint import Hint

UNASKED_BYTES = 5 * 10**9
DRILL_DAYS = 30
FILES_ANSWER = "set files = true or false under [backup]"
DRILL_ANSWER = f'set drill_every = "{DRILL_DAYS}d" or "0s" under [offsite]'


def files_obstacle(spec: ClusterSpec) -> str | None:
    """Return why a project cannot back up the application's files; None if it can."""
    if not (spec.container or spec.application.service):
        return "haop knows only the files of a stack whose database it protects, or has adopted as a service"
    if spec.deployment.has_guard and not spec.guard.enabled:
        return "the guard takes the snapshots, and is off"
    return None


def are_files_undecided(spec: ClusterSpec) -> bool:
    """Return whether `haop.toml` lacks `backup.files`, and snapshots can work. Over hosts they need a store."""
    archive = spec.sidecars.get(Archive.name)
    has_place = not spec.hosts or Offsite.name in spec.sidecars
    return isinstance(archive, Archive) and archive.files is None and has_place and not files_obstacle(spec)


def is_drill_undecided(spec: ClusterSpec) -> bool:
    """Return whether `haop.toml` lacks `offsite.drill_every`, and something could run the drill."""
    offsite = spec.sidecars.get(Offsite.name)
    return isinstance(offsite, Offsite) and offsite.drill_seconds is None and bool(spec.hosts or spec.guard.enabled)


def findings(spec: ClusterSpec) -> Iterator[Finding]:
    """Yield a finding for each default that `haop up` has not turned on."""
    if are_files_undecided(spec):
        yield _undecided("the application's files are not backed up", FILES_ANSWER)
    if is_drill_undecided(spec):
        yield _undecided("no drill restores from the offsite store", DRILL_ANSWER)


def _undecided(message: str, answer: str) -> Finding:
    hint = Hint(f"haop up turns that on; above 5 GB it asks on a terminal, or first {answer}", "up")
    return advice(code="backup-undecided", message=message, hint=hint)
