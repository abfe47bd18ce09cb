"""The file in which work that can be resumed records its progress. All such records are read and written here."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, ClassVar, Generic, Protocol, TypeVar

from haop.state.record import Damaged, converted
from haop.system import state_file


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


T = TypeVar("T", bound=_Dataclass)


@dataclass(frozen=True, slots=True)
class RecordFile(Generic[T]):
    """A dataclass as JSON. A field that an earlier release did not write needs a default."""

    path: Path
    kind: type[T]
    without_it: str = ""  # what to do if it is damaged
    mirror: Path | None = None  # gets a copy, which is not read

    def read(self) -> T | None:
        """The record; None if there is none.

        Raises:
            Damaged: it is not what haop has written.
        """
        try:
            return self._parse(self.path.read_bytes())
        except (FileNotFoundError, NotADirectoryError):
            return None
        except (IsADirectoryError, RecursionError, ValueError) as error:
            raise Damaged(f"the record {self.path} is damaged", hint=self.without_it) from error

    def read_if_intact(self) -> T | None:
        """The record; None also if it is damaged or unreadable. For a record that haop writes again by itself."""
        try:
            return self.read()
        except (Damaged, OSError):
            return None

    def write(self, record: T | None) -> None:
        """Replace the record atomically and durably; None removes it."""
        for path in dict.fromkeys((self.path, self.mirror or self.path)):
            if record is None:
                state_file.remove(path)
            else:
                state_file.write(path, json.dumps(asdict(record), indent=2))

    def _parse(self, content: bytes) -> T:
        document = json.loads(content)
        if isinstance(document, list):  # an earlier release wrote only the first field
            document = {next(iter(self.kind.__dataclass_fields__)): document}
        return converted(document, self.kind)
