"""An operator who knows only `haop status --json` and the hints of commands that did not succeed."""

import time
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from tests.soak import repair_hints
from tests.soak.repair_hints import Command
from tests.soak.stage import Stage

_LONGEST_SECONDS = 420.0
_NO_PRIMARY = 4
# In units of the stage's patience: the wait before a loss is accepted, and before the operator gives up.
_BEFORE_LOSS, _BEFORE_GIVING_UP = 2, 8


@dataclass
class _Attempts:
    """What the operator has done about one set of findings."""

    tried: set[Command] = field(default_factory=set)
    hinted: list[Command] = field(default_factory=list)  # by the commands that did not succeed


class Operator:
    """Follows the hints, the least harmful first, until the cluster is healthy."""

    def __init__(self, stage: Stage) -> None:
        self.commands: list[str] = []  # each with its exit code
        self.reports: list[str] = []  # the messages of `commits-lost`
        self.reported_at: float | None = None  # when status last showed that finding
        self.accepted_at: float | None = None  # when the last command with --accept-loss ended
        self.shown = ""  # the last findings
        self._stage = stage
        self._attempts: dict[frozenset[tuple[str, str | None]], _Attempts] = defaultdict(_Attempts)

    def repair(self) -> bool:
        """Whether the cluster becomes healthy, after the last fault has ended."""
        stage = self._stage
        begun = since = time.monotonic()
        last = None
        while time.monotonic() - begun < _LONGEST_SECONDS:
            stage.look()
            if stage.is_busy and time.monotonic() - begun > stage.fault_seconds:  # it may wait for minutes, in vain
                stage.interrupt_commands()
                self.commands.append("Ctrl-C")
            code, findings = self._status()
            state = frozenset((finding["code"], finding.get("node")) for finding in findings)
            # A state that was there before does not restart the wait: the guard may repeat a repair for ever.
            if state not in self._attempts or stage.is_busy:
                since = time.monotonic()
            if state != last:
                stage.record(self.shown)
            last = state
            attempts, waited = self._attempts[state], (time.monotonic() - since) / stage.patience_seconds
            offered = [*repair_hints.from_findings(findings, stage.names), *attempts.hinted]
            command = repair_hints.least_harmful([each for each in offered if each not in attempts.tried])
            is_well = code == 0 or {found for found, _ in state} == {"commits-lost"}
            if is_well and not stage.is_busy and not stage.end_faults():
                if code == 0:
                    return True
                self._run(("acknowledge",), attempts)
            elif waited >= 1 and (code != _NO_PRIMARY or not command) and stage.end_faults():
                self._attempts.clear()  # what failed during a fault may work now
            elif command and waited >= (_BEFORE_LOSS if repair_hints.ACCEPT_LOSS in command else 1):
                self._run(command, attempts)
                since = time.monotonic() - stage.patience_seconds / 2
            elif waited >= _BEFORE_GIVING_UP:
                return False
            else:
                time.sleep(1)
        return False

    def _status(self) -> tuple[int, list[dict[str, Any]]]:
        """The exit code of `haop status`, and the findings that ask for something; its error counts as one."""
        code, document = self._stage.status()
        failed = {"code": "failed", "severity": "error", "message": document.get("error"), "hint": document.get("hint")}
        findings = [finding for finding in document.get("findings", [failed]) if finding["severity"] != "info"]
        self.shown = f"status {code}" + "".join(f"; {f['code']}: {f['message']} [{f['hint']}]" for f in findings)
        for finding in findings:
            if finding["code"] == "commits-lost":
                self.reported_at = time.monotonic()
                self.reports += [] if finding["message"] in self.reports else [finding["message"]]
        return code, findings

    def _run(self, command: Command, attempts: _Attempts) -> None:
        code, printed = self._stage.command(*command)
        self.commands.append(f"{' '.join(command)}: {code}")
        if repair_hints.ACCEPT_LOSS in command and code != 2:  # 2: refused, nothing changed
            self.accepted_at = time.monotonic()
        hint = printed.partition("\nhint:")[2] if code else ""
        if "wait until it ends" not in hint:  # the lock of another command says nothing about this one
            attempts.tried.add(command)
        attempts.hinted += repair_hints.commands(hint, self._stage.names)
