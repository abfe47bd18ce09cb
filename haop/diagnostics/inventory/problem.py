"""Why `haop list` cannot say more of a project, or has no command for a container."""

from dataclasses import dataclass
from typing import Self

from haop.diagnostics.inventory.workers import TIMEOUT_SECONDS
from haop.errors import HaopError


@dataclass(frozen=True, slots=True)
class Problem:
    message: str
    hint: str | None = None

    @classmethod
    def of(cls, error: HaopError | OSError) -> Self:
        if isinstance(error, HaopError):
            return cls(error.message, error.hint)
        return cls(f"{error.strerror} ({error.filename})" if error.filename else str(error))


NO_ANSWER = Problem(f"no answer within {TIMEOUT_SECONDS:g} s")
