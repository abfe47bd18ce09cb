"""Why Docker could not publish a container's port. It has no codes for that, only a text."""

import re

from haop.errors import HaopError
from haop.model.service import Problem

_IN_USE = re.compile(r"address already in use|port is already allocated")
_NO_CHAIN = "No chain/target/match by that name"


class PortNotPublished(HaopError):
    """A container has not started because of its port."""

    problem: Problem


class PortInUse(PortNotPublished):
    problem = Problem.PORT_IN_USE


class RulesRemoved(PortNotPublished):
    problem = Problem.RULES_REMOVED


def classify(answer: str) -> type[PortNotPublished] | None:
    """Return the error for Docker's answer to a start; None if that is not about a port."""
    if _NO_CHAIN in answer:
        return RulesRemoved
    return PortInUse if _IN_USE.search(answer) else None
