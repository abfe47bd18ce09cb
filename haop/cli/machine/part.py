"""One stack's part in a command for the machine: `python -m haop.cli.machine.part KIND`, which `children.py` starts.

The request is in a variable. Like a command with `--json`, it prints one document, its result or else its error.
"""

import json
import os
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from haop.backup import commands as database_backups
from haop.backup.config import Archive, Offsite
from haop.backup.files import commands as snapshots
from haop.backup.files import feature as files
from haop.backup.files import setup
from haop.backup.store import hooks
from haop.backup.store.access import StoreAccess
from haop.cli import json_output, terminal
from haop.cli.dialogue import Terminal
from haop.cli.options import become_owner
from haop.cli.output.status import findings_document
from haop.core.cluster import Cluster, command_lock
from haop.core.operations import status
from haop.core.operations.apply import save_edits
from haop.core.operations.init import alert_edits
from haop.core.project import CONFIG, ENV, Edit, env_file, load, load_folder, toml_text
from haop.core.state.record import converted
from haop.errors import Degraded, HaopError
from haop.machine import home, index, move, protect, restore_stack
from haop.machine.children import REQUEST
from haop.machine.file_stack import FileStack
from haop.machine.records import Member
from haop.machine.restore_plan import Progressed
from haop.machine.restore_stack import RESTORED
from haop.model.config.sections import NOTIFY_URLS
from haop.model.health import Health
from haop.monitoring.config import service_name
from haop.restore.outcome import RestoreOutcome

type Request = Mapping[str, Any]
type Answer = tuple[Mapping[str, Any], int]  # the document, and the exit code

_OPERATOR = Terminal(assumes_yes=True)
_DONE: Answer = ({}, 0)


def _protect(request: Request) -> Answer:
    """Select the mounts of a stack without a project, and take its snapshot."""
    stack = _file_stack(request)
    with home.held(stack.records, "protect"):
        snapshots.take_snapshot(_select_mounts(stack).task(), (), "", _OPERATOR)
    return _DONE


def _resume(request: Request) -> Answer:
    """Let the snapshots of a stack go on, if it is back."""
    if (stack := _file_stack(request)).member.is_active:
        with home.held(stack.records, "protect"):
            _select_mounts(stack)
        with suppress(HaopError):  # The restore tries again at its end, and reports a failure.
            index.publish()
    return _DONE


def _select_mounts(stack: FileStack) -> FileStack:
    """After a restore, the first snapshot notices a mount that lacks the restored files."""
    stack = protect.refresh(stack, _OPERATOR)
    if restored := RESTORED.read(stack.records):
        setup.expect(stack.status, restored.manifest, restored.ended)
    RESTORED.remove(stack.records)
    return stack


def _update(request: Request) -> Answer:
    """Write the machine's store, exclusions and addresses into a project that exists, and run `haop up` there."""
    become_owner(root := Path(request["root"]))
    cluster = Cluster.of(load_folder(root))
    spec, edits = cluster.project.spec, list[Edit]()
    if request["store"]:
        edits += StoreAccess.from_variables(request["store"]).edits
    if request["exclude"]:
        exclude = [*dict.fromkeys((*Archive.among(spec.sidecars)[Archive.name].exclude, *request["exclude"]))]
        edits.append(Edit(CONFIG, partial(toml_text.with_table, table=Archive.name, values={"exclude": exclude})))
    # An address that the owner has given this project stays.
    if request["alerts"] and env_file.values(cluster.project.text(ENV)).get(NOTIFY_URLS, "") in {
        "",
        request["earlier_alerts"],
    }:
        edits += alert_edits(request["alerts"], None, has_notifier=bool(spec.notify or service_name(spec)))
    with command_lock.held(cluster.project, cluster.engine, "protect"):
        save_edits(cluster.edited(*edits))
    # Only haop's own services restart for a protected container. No node of a cluster restarts without --yes.
    arguments = ["-C", str(root), "up", "--json", *["--yes"] * bool(spec.container)]
    os.execv(sys.executable, [sys.executable, "-P", "-m", "haop", *arguments])  # noqa: S606 - haop's own Python


def _backup(request: Request) -> Answer:
    """Back a stack up; the last backup of a move also stops its database."""
    full, paused = request.get("full", False), request.get("paused", {})
    if not request["root"]:
        task = _file_stack(request).task()
        if request.get("is_last"):
            with _OPERATOR.step("wait for any running snapshot") as report, snapshots.in_turn(task, report):
                move.last_snapshot(task, [], paused, _OPERATOR)
        else:
            snapshots.take_snapshot(task, (), "", _OPERATOR, full=full)
        return _DONE
    become_owner(root := Path(request["root"]))
    cluster = Cluster.of(load(root))
    if request.get("is_last"):
        with command_lock.held(cluster.project, cluster.engine, "down"):
            move.last_backup(cluster, paused, _OPERATOR)
        return _DONE
    backup = None if request.get("only_files") else database_backups.take(cluster, _OPERATOR)
    files.take_snapshot(cluster, backup.id if backup else "", _OPERATOR, full=full)
    if backup and Offsite.name in cluster.project.spec.sidecars:
        hooks.await_backup(cluster, backup, _OPERATOR)
    if not request.get("ends_with_status"):
        return _DONE
    assessment = status.observe(Cluster.of(load(root)))
    return {
        "findings": findings_document(assessment.findings)
    }, 0 if assessment.health is Health.HEALTHY else Degraded.exit_code


def _restore(request: Request) -> Answer:
    wanted = converted(request, restore_stack.Request)
    with home.held(wanted.member.records, "restore"):
        return _of(restore_stack.run(wanted, _OPERATOR))


def _start(request: Request) -> Answer:
    member, progress = converted(request["member"], Member), converted(request["progress"], Progressed)
    return _of(restore_stack.end_rehearsal(member, progress, _OPERATOR))


def _join(request: Request) -> Answer:
    protect.join(request["project"], _OPERATOR)
    return _DONE


def _file_stack(request: Request) -> FileStack:
    machine = home.require()
    stack = FileStack(machine, machine.members[request["name"]])
    stack.records.mkdir(parents=True, exist_ok=True)
    return stack


def _of(outcome: RestoreOutcome) -> Answer:
    return {"outcome": outcome.document()}, outcome.exit_code


_PARTS: Mapping[str, Callable[[Request], Answer]] = {
    "protect": _protect,
    "resume": _resume,
    "update": _update,
    "backup": _backup,
    "restore": _restore,
    "start": _start,
    "join": _join,
}


def main(kind: str) -> int:
    terminal.show_warnings()
    terminal.handle_signals()
    terminal.clear_libpq_environment()
    json_output.begin(["--json"])
    try:
        document, code = _PARTS[kind](json.loads(os.environ.pop(REQUEST)))
    except KeyboardInterrupt:
        return 130
    except (HaopError, OSError) as error:
        return terminal.report_error(error if isinstance(error, HaopError) else HaopError(str(error))) or 1
    json_output.print_document(document)
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
