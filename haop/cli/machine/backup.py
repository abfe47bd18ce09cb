"""Carries out `haop backup --all`, and the offsite drill of a machine."""

import time

from haop.backup import queue
from haop.cli.dialogue import Terminal
from haop.cli.options import become_owner
from haop.cli.output import machine as screens
from haop.cli.output import show
from haop.machine import children, discovery, home, members, move
from haop.machine import drill as drills
from haop.machine.children import Outcome
from haop.machine.records import HOME, RECOVERY_FILE
from haop.model.hint import Hint
from haop.system.dialogue import on_interrupt

_WAY_BACK = Hint("to run the applications here again: haop up --all", "up")


def back_up(terminal: Terminal, *, full: bool, stops_applications: bool, as_json: bool) -> None:
    """Back each stack up; for a planned move, after the applications have stopped."""
    become_owner(HOME)
    engine = discovery.discover(home.require())
    with home.held(HOME, "backup"):
        machine = home.update(lambda present: members.followed(present, engine, time.time()))
        names = [project.removeprefix("/") for project in machine.unprotected]
        lacking = [Outcome(name=name, code=3, summary="not protected", hint="haop protect --all") for name in names]
        if not stops_applications:
            home.require_not_moved()
            with queue.awaited_turn(terminal):
                outcomes = move.back_up(machine, terminal, full=full)
            show(screens.result([*outcomes, *lacking]), as_json)
            return
        move.require_movable(machine, engine)
        lines = [
            f"stop {', '.join(member.name for member in machine.active)}, so that no reboot starts them",
            "take a last backup of each, and wait until the store has it; if one fails, all start again",
            "then stop haop's own services, and with them the heartbeat",
            *([f"these keep running, and do not move: {', '.join(machine.skipped)}"] if machine.skipped else ()),
        ]
        show(screens.plan(lines, is_last=False), as_json)
        terminal.confirm("Stop the applications?")
        with (
            queue.awaited_turn(terminal),
            on_interrupt(terminal.caution, lambda: f"to go on, repeat this command; {_WAY_BACK}"),
        ):
            outcomes = move.leave(machine, engine, terminal)
    next_steps = [
        f"on the new server: haop restore machine {RECOVERY_FILE.name} --production; it is {RECOVERY_FILE.path(HOME)}",
        _WAY_BACK,
    ]
    show(
        screens.result(outcomes, () if children.exit_code(outcomes) else next_steps, RECOVERY_FILE.path(HOME)), as_json
    )


def drill(*, as_json: bool) -> None:
    """Prove that the one recovery file brings each stack back."""
    become_owner(HOME)
    home.require_not_moved()
    with queue.awaited_turn(terminal := Terminal()):
        outcomes = drills.of_machine(terminal)
    verdicts = {0: "PASSED  a lost machine comes back", 5: "INCONCLUSIVE  not each stack was restored"}
    verdict = verdicts.get(children.exit_code(outcomes), "MISSED  a lost machine would not come back whole")
    show(screens.result(outcomes, [f"{verdict} from {RECOVERY_FILE.path(HOME)}"]), as_json)
