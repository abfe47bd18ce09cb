"""What a command may do, and where. Each command declares its `Policy`; `opening.py` enforces it.

No field has a default, so the author of a command decides each one.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, TypeVar

if TYPE_CHECKING:
    from haop.core.engines.base import LockNeeds

F = TypeVar("F", bound=Callable[..., Any])

type Place = Literal["follower", "protected container"]
type Trait = Literal[
    "creates state directory",  # so it finds out by itself whether the cluster can have one
    "ends with status",  # which prints the findings about the folder
    "ignores unfinished work",  # an interrupted operation does not refuse it
    "reports lost state",  # other commands first restore a lost state directory
    "steers guard",  # it writes records without the lock, also beside another command
    "stops cluster",  # so it needs no files in stack/
]


@dataclass(frozen=True, slots=True)
class When:
    """A condition on the parameters of a command, by their names in Python.

    It holds if one of `given` is set, and none of `unless`. Without `given`, it holds unless one of the latter is set.

    >>> [When(given=("undo",), unless=("dry_run",)).holds({"undo": True, "dry_run": each}) for each in (False, True)]
    [True, False]
    """

    given: tuple[str, ...] = ()
    unless: tuple[str, ...] = ()

    def holds(self, parameters: Mapping[str, Any]) -> bool:
        is_given = not self.given or any(parameters[name] for name in self.given)
        return is_given and not any(parameters[name] for name in self.unless)


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """The policy of a command; it decorates the command's function.

    Attributes:
        also_on: where the command opens a project that is no ordinary cluster. Elsewhere it is refused.
        lock: what it needs to take the cluster's lock over several hosts; None if it never passes `changing` to
            `open_cluster`.
        destroys: whether it deletes or replaces data or backups.
        in_copied_folder: whether a copy of the project's folder refuses it, or when. A copy also refuses each call
            that destroys something, steers the guard, or takes the lock for a change.
        traits: the exceptions that it needs.
    """

    also_on: tuple[Place, ...]
    lock: LockNeeds | None
    destroys: bool | When
    in_copied_folder: Literal["runs", "refused"] | When
    traits: tuple[Trait, ...]

    def __call__(self, function: F) -> F:
        vars(function)["policy"] = self  # typer copies it to the command's callback
        return function

    @staticmethod
    def of(function: Any) -> Policy:
        """Return the policy of a command's function or callback. A command without one is a bug."""
        policy: Policy = function.policy
        return policy

    def destroys_with(self, parameters: Mapping[str, Any]) -> bool:
        """Return whether the command deletes or replaces data or backups with these parameters."""
        return self.destroys.holds(parameters) if isinstance(self.destroys, When) else self.destroys

    def needs_main_folder(self, parameters: Mapping[str, Any]) -> bool:
        """Return whether a copied folder refuses the command with these parameters, even if it takes no lock."""
        rule = self.in_copied_folder
        is_refused = rule.holds(parameters) if isinstance(rule, When) else rule != "runs"
        return is_refused or self.destroys_with(parameters) or "steers guard" in self.traits
