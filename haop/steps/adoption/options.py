"""The options of `haop adopt`."""

from dataclasses import dataclass, field
from pathlib import Path

from haop.steps.adoption.facts import Additions


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptOptions:
    """The command-line options; haop chooses a default for None."""

    name: str | None = None
    files: tuple[str, ...] = ()  # The absolute paths of --file.
    nodes: int = 2
    first_port: int | None = None
    database: str | None = None
    postgres: int | None = None  # The version into which a dump is loaded.
    image: str | None = None  # The image of that version.
    passwords: tuple[str, ...] = field(default=(), repr=False)  # Those in --passfile.
    stop_with_stack: bool | None = None
    folder: Path | None = None  # The folder of `haop protect`, also once its adoption has begun.
    additions: Additions | None = None  # What `haop protect` has added to the server; None unless it is protected.
