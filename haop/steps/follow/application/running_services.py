"""What the adopted application runs on the source. The guard records it, and the link passes it to the follower."""

from pathlib import Path

from haop.model.application_report import ServicesReport
from haop.steps.follow.records import OWN_SERVICES, SOURCE_SERVICES, SOURCE_SERVICES_LOCK


def read_own(records: Path, term: int) -> ServicesReport | None:
    """Return the stored report of this machine's application services and images.

    Returns None if the guard has written none in this term, which each promotion raises.
    """
    found = OWN_SERVICES.read_if_intact(records)
    return found if found and found.term == term else None


def write_own(records: Path, report: ServicesReport) -> None:
    """Store the report of this machine's application services and images."""
    OWN_SERVICES.write(records, report)


def read_source(records: Path) -> ServicesReport | None:
    """Return the stored copy of the source's last report of its services and images; None if it has sent none."""
    return SOURCE_SERVICES.read_if_intact(records)


def store_source(records: Path, report: ServicesReport) -> None:
    """Store a report of the source, unless a newer one has arrived: both the link and commands ask for it."""
    from filelock import FileLock  # noqa: PLC0415 - `haop status` only reads the reports

    with FileLock(SOURCE_SERVICES_LOCK.path(records)):
        known = read_source(records)
        if report.services is not None and not (known and known.term == report.term and known.at >= report.at):
            SOURCE_SERVICES.write(records, report)


def forget_source(records: Path) -> None:
    """Delete the stored copy of the source's report of its services and images."""
    SOURCE_SERVICES.remove(records)
