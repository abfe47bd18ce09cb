"""An owner's shell on a host of the lab."""

import os
import subprocess
import sys

DOCKERD = ("dockerd", "--storage-driver", "overlay2")  # with bridges, unlike that of a host of Patroni


class Shell:
    def __init__(self, host, folder):
        self.host, self.folder = host, folder

    def attempt(self, *argv, **variables):
        command = (*self.host.inside, "env", f"--chdir={self.folder}", *argv)
        # The hosts share /tmp, where haop would keep its connections to them.
        environment = {name: value for name, value in os.environ.items() if name != "DOCKER_HOST"}
        environment |= {"XDG_RUNTIME_DIR": "/run", **variables}
        return subprocess.run(
            command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )

    def run(self, *argv, **variables):
        done = self.attempt(*argv, **variables)
        assert done.returncode == 0, f"{argv}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def haop(self, *words, code=0):
        done = self.attempt(sys.executable, "-m", "haop", *words)
        print(f"{self.host.name}$ haop {' '.join(words)}: {done.returncode}\n{done.stderr}{done.stdout}", flush=True)
        assert done.returncode == code, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout.strip()
