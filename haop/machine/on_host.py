"""Lets a new stack join, from the guard. That needs Compose and the stack's folder, which the guard does not have.

So a temporary container enters the machine's root, and runs the operator's own haop with the operator's rights.
"""

import json
from contextlib import closing

from haop.clients.docker import temporary
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.errors import HaopError
from haop.machine.children import REQUEST
from haop.machine.records import Installation

_NAME = "haop-machine-join"
_ENTER = """import json, os, sys
installation = json.loads(sys.argv[1])
os.chroot("/host"), os.chdir("/")
os.setgroups(installation["groups"]), os.setgid(installation["groups"][0]), os.setuid(installation["user"])
python = installation["python"]
os.execve(python, [python, "-P", "-m", "haop.cli.machine.part", "join"], installation["variables"])"""


def join(project: str, installation: Installation, image: str) -> None:
    """Protect a stack, or record why not. Raises `HaopError` if haop has not come that far."""
    variables = {**installation.variables, REQUEST: json.dumps({"project": project})}
    settings = {"python": installation.python, "user": installation.user, "groups": installation.groups}
    argv = ("python3", "-c", _ENTER, json.dumps({**settings, "variables": variables}))
    host = {
        "mounts": [{"Type": "bind", "Source": "/", "Target": "/host"}],
        "network_mode": "host",
        "pid_mode": "host",  # The locks of a project name their holders by their process IDs.
        "uts_mode": "host",
        "security_opt": ["label=disable"],
        "log_config": {"type": "json-file"},
    }
    docker = Docker()
    with closing(docker.client), translate_errors(f"let {project} join"), temporary.named(docker.client, _NAME):
        code, output = temporary.run(
            docker.client, temporary.create(docker.client, image, argv, host, name=_NAME, user="0")
        )
    if code:
        errors = [line.removeprefix("error: ") for line in output.splitlines() if line.startswith("error: ")]
        raise HaopError(next(iter(errors), f"{installation.python} did not run haop: {output.splitlines()[-1:]}"))
