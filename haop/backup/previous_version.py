"""Tells the operator how to restore the backups of the previous version, which an upgrade has set aside. Pure.

Only the programs of their own major version can read them, so they are restored into a staging cluster.
"""

from collections.abc import Sequence
from datetime import datetime

from haop.backup import choice
from haop.backup.choice import Target
from haop.backup.repository import Lineage
from haop.errors import Refused


def copy_command(lineage: Lineage, *, offsite: bool, image: str | None = None) -> str:
    """Return the `haop copy` command that restores the latest state of these backups into a separate, new cluster."""
    version = lineage.repository.postgres or "VERSION"
    options = f"--line {lineage.name} --postgres {version}" + (f" --image {image}" if image else "")
    return f"haop copy ../postgres{version}{' --offsite' if offsite else ''} {options}"


def refuse_older_target(target: Target, lineages: Sequence[Lineage], now: datetime, *, offsite: bool) -> None:
    """Refuse a recovery target that lies in backups among `lineages` which a major upgrade has set aside.

    Raises:
        Refused: the hint has the command that restores it.
    """
    if not (having := [lineage for lineage in lineages if _has_target(lineage, target, now)]):
        return
    option = f"--to-time '{target.time.astimezone().isoformat(' ')}'" if target.time else f"--to-name {target.name}"
    commands = " or ".join(f"{copy_command(lineage, offsite=offsite)} {option}" for lineage in having)
    versions = " and ".join(dict.fromkeys(str(lineage.repository.postgres or "?") for lineage in having))
    raise Refused(
        f"that moment is in the backups of PostgreSQL {versions}, which were set aside",
        hint="restore it as a new project (add --image with the image of that time, if haop.toml names one), "
        f"and take what you need from there with pg_dump: {commands}",
    )


def _has_target(lineage: Lineage, target: Target, now: datetime) -> bool:
    ended = lineage.repository.ended
    if not ended or not (target.name or (target.time and target.time <= ended)):  # every history has the same LSNs
        return False
    try:
        choice.find_route(lineage.repository, target, now)
    except Refused:
        return False
    return True


def require_version(lineage: Lineage, postgres: int) -> None:
    """Refuse the backups of another major version: its WAL would look damaged.

    Raises:
        Refused: the hint says how to choose that version.
    """
    if (stored := lineage.repository.postgres) and stored != postgres:
        raise Refused(
            f"these are backups of PostgreSQL {stored}, which PostgreSQL {postgres} cannot restore",
            hint=f"set postgres = {stored} in haop.toml, with programs or an image of that version, and repeat the "
            f"command; for haop copy, add --postgres {stored} instead",
        )
