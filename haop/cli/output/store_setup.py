"""What `--offsite` adds to the plans and results of `haop protect`, `adopt` and `init`. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain

from haop.backup.store.setup import StorePlan, StoreResult
from haop.cli.output import Result
from haop.model.text import elapsed_seconds, size


def with_plan(result: Result, plan: StorePlan | None) -> Result:
    """Return a command's plan, followed by what goes into the store."""
    if not plan:
        return result
    space = {"space": plan.space.document} if plan.space else {}
    return _extended(result, _plan_lines(plan), {"store": plan.access.url, "drill_bytes": _drill_bytes(plan), **space})


def with_result(result: Result, done: StoreResult | None, *, is_running: bool = True) -> Result:
    """Return a command's result, followed by the one file to keep."""
    if not done:
        return result
    state = "has a backup" if done.has_backup else "has WAL, but no backup yet: the upload goes on; see haop doctor"
    lines = [
        *([f"\nthe offsite store {done.url} {state}"] if is_running else [""]),
        "keep this one file elsewhere, as in a password manager; without it a lost machine's backups stay locked:",
        f"  {done.recovery_file}",
    ]
    facts = {"store": done.url, "recovery_file": str(done.recovery_file), "has_backup": done.has_backup}
    return _extended(result, lines, facts)


def _plan_lines(plan: StorePlan) -> Iterator[str]:
    content = (
        "the backups, haop.toml, the passwords of .env and any certificates"
        if plan.includes_configuration
        else "the backups"
    )
    password = "a new password" if plan.is_password_new else "OFFSITE_PASSWORD"
    yield f"offsite: {plan.access.url} gets {content}, encrypted with {password}"
    if plan.space:
        yield f"space: {plan.space.summary}"
    if plan.drill_seconds:
        count = _drill_bytes(plan)
        amount = f"about {size(count)}, less once compressed" if count else "a whole backup"
        yield (
            f"drill: a restore from there every {elapsed_seconds(plan.drill_seconds)} (offsite.drill_every) downloads "
            f"{amount}, which can cost money"
        )
    if plan.replaces:
        yield f"note: {plan.replaces} gets no more copies; its backups stay, and need its own recovery file"
    if plan.refuses_deletion:
        yield "note: the store refuses deletions, so only its own rules remove old backups"


def _drill_bytes(plan: StorePlan) -> int | None:
    return None if plan.database_bytes is None else plan.database_bytes + plan.file_bytes


def _extended(result: Result, lines: Iterable[str], facts: Mapping[str, object]) -> Result:
    result, document = result._replace(text=chain(result.text, lines)), result.document
    if document is None:
        return result
    return result._replace(document=lambda: {**(document() if callable(document) else document), "offsite": facts})
