"""The drills' settings in `haop.toml`: `[objectives]`, and the pages of `[web]` that a drill requests."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self
from urllib.parse import urlsplit

from haop.model.config.table import SpecError, Table

_PATH = re.compile(r"/[!-\"$-~]*")
_URL = re.compile(r"https?://[!-~]+", re.IGNORECASE)
HEALTH = "/api/health/"
PAGES = "web"  # the table of haop.toml that names the pages


@dataclass(frozen=True, slots=True)
class Objectives:
    """The recovery objectives (RTO and RPO) that a drill must meet."""

    write_recovery_seconds: float = 5.0
    read_recovery_seconds: float = 1.0
    lost_writes: int = 0
    by_drill: Mapping[str, Objectives] = field(default_factory=dict)  # overrides, by drill name

    @classmethod
    def from_table(cls, table: Table) -> Self:
        """Parse `[objectives]`; the subtable of a drill overrides single values."""
        general = cls().changed(table)
        overrides = {name: table.table(name) for name, value in table.values.items() if isinstance(value, dict)}
        parsed = {name: general.changed(each) for name, each in overrides.items()}
        for each in (table, *overrides.values()):
            each.close()
        return replace(general, by_drill=parsed)

    def of(self, drill: str) -> Objectives:
        """Return the objectives of one drill, with its overrides."""
        return self.by_drill.get(drill, self)

    def document(self) -> dict[str, Any]:
        """Return the objectives as a JSON document, without the overrides of single drills."""
        return {
            "write_recovery_seconds": self.write_recovery_seconds,
            "read_recovery_seconds": self.read_recovery_seconds,
            "lost_writes": self.lost_writes,
        }

    def changed(self, table: Table) -> Self:
        """Return these objectives, overridden by the values of a table."""
        return replace(
            self,
            write_recovery_seconds=table.duration("write_recovery", self.write_recovery_seconds),
            read_recovery_seconds=table.duration("read_recovery", self.read_recovery_seconds),
            lost_writes=table.integer("lost_writes", at_least=0, default=self.lost_writes),
        )


def is_valid_url(url: str, *, path: bool) -> bool:
    """Return whether a URL can be requested over HTTP: printable ASCII, a host, no password, a valid port.

    >>> is_valid_url("http://127.0.0.1:8000/api/health/", path=True), is_valid_url("http://host:80000/", path=True)
    (True, False)

    Args:
        url: the URL.
        path: whether it must have a path (a page), or must have none (the application's address).
    """
    try:
        parts = urlsplit(url)
        has_address = bool(_URL.fullmatch(url) and parts.hostname) and parts.port != 0
    except ValueError:  # an incomplete IPv6 address, or an invalid port
        return False
    return has_address and "@" not in parts.netloc and bool(parts.path) is path and (path or url.endswith(parts.netloc))


@dataclass(frozen=True, slots=True, kw_only=True)
class PagesSpec:
    """The pages to request, and the address of the application."""

    url: str  # scheme, host and port
    read: str | None = None
    write: str | None = None  # accepts a plain POST and saves something
    health: str = HEALTH

    @classmethod
    def from_table(cls, table: Table, url: str, *, read: str | None = None, write: str | None = None) -> Self | None:
        """Parse the keys of `[web]` that name pages; None if there is no page to request.

        Args:
            table: `[web]`.
            url: the address of the application.
            read: the page to read if the table names none.
            write: the page to write to if the table names none.
        """
        expected = "a path such as /items/"
        parsed = cls(
            url=url,
            read=table.matching("read_page", _PATH, expected) or read,
            write=table.matching("write_page", _PATH, expected) or write,
            health=table.matching("health_page", _PATH, expected) or HEALTH,
        )
        return parsed if parsed.read or parsed.write else None

    @classmethod
    def of(cls, top: Table, sidecars: Mapping[str, Any], runtime: str) -> Self | None:
        """Return the application's pages, whether or not it runs in the stack; None if there is no page to request."""
        if runtime == "compose":
            found: Self | None = getattr(sidecars.get(PAGES), "pages", None)
            return found
        return cls.outside(top.table(PAGES)) if PAGES in top.values else None

    @classmethod
    def outside(cls, table: Table) -> Self | None:
        """Return the pages of an application that haop does not run; `url` is required."""
        url = table.text("url", None)
        if url is None:
            raise SpecError(
                table.key("url"), 'expected a URL: with runtime = "local" haop does not run the application'
            )
        if not is_valid_url(url, path=False):
            expected = "a scheme, a host and a port such as http://127.0.0.1:8000"
            raise SpecError(table.key("url"), f"expected {expected}, not {url!r}")
        parsed = cls.from_table(table, url)
        table.close()
        return parsed
