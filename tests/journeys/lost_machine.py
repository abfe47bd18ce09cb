"""What the journeys share that lose a machine."""

from tests.journeys.site import COMPOSE_FILE

LOSS_SECONDS = 90


def put(shell, files):
    for name, text in files.items():
        shell.file(name).write_text(text)
        shell.file(name).chmod(0o644 if name == COMPOSE_FILE else 0o600)
        shell.own(name)
