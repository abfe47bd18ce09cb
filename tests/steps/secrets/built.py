"""An application that is built with `COPY . .`, and the search for haop's secrets in its image and its mounts."""

import gzip
import io
import json
import subprocess
import tarfile
from contextlib import contextmanager

import dotenv

CODE = "the code of the application"
DOCKERFILE = "FROM debian:trixie-slim\nCOPY . /app\n"


def add_built_application(stack):
    """Start the service app, which is built from the stack's folder and also mounts that folder."""
    (stack.folder / "Dockerfile").write_text(DOCKERFILE)
    (stack.folder / "manage.py").write_text(CODE)
    app = {"build": ".", "command": ["sleep", "infinity"], "init": True, "volumes": [".:/mounted:ro"]}
    document = {"services": {"db": stack.service, "app": app}, "volumes": {"data": {}}}
    (stack.folder / "compose.yaml").write_text(json.dumps(document))
    stack.up()


@contextmanager
def removing_image(folder):
    try:
        yield
    finally:
        subprocess.run(("docker", "rmi", "--force", f"{folder.name}-app"), capture_output=True, check=False)


def secrets_of(project):
    """Return each secret of a project by its name, read through the paths that scripts use."""
    found = {}
    for file in (project / ".env", *project.glob(".haop/*-recovery.env")):
        values = dotenv.dotenv_values(file).items()
        found |= {name: value.encode() for name, value in values if value and name.endswith(("PASSWORD", "_KEY"))}
    found |= {key.name: key.read_bytes().splitlines()[1] for key in project.glob(".haop/tls/*.key")}
    # An adoption takes over the application's own password, which its Compose file has.
    return {name: value for name, value in found.items() if value != b"the-secret-of-shop"}


def in_layers(image, secrets):
    """Return the names of the secrets that any layer of an image has."""
    saved = subprocess.run(("docker", "save", image), capture_output=True, check=True).stdout
    with tarfile.open(fileobj=io.BytesIO(saved)) as archive:
        parts = [archive.extractfile(each).read() for each in archive if each.isfile()]
    return _found([gzip.decompress(each) if each.startswith(b"\x1f\x8b") else each for each in parts], secrets)


def in_mount(folder, secrets):
    """Return the names of the secrets that root can read in a container that mounts the folder."""
    script = "find -L /mounted -type f -exec cat {} + 2>/dev/null; true"
    argv = ("docker", "run", "--rm", "--network=none", f"--volume={folder}:/mounted:ro", "debian:trixie-slim")
    return _found([subprocess.run((*argv, "sh", "-c", script), capture_output=True, check=True).stdout], secrets)


def exposed(folder, *projects):
    """Build the folder, and return the names of the projects' secrets that the image or a mount of the folder has."""
    secrets = {name: value for project in projects for name, value in secrets_of(project).items()}
    assert "REPLICATION_PASSWORD" in secrets
    subprocess.run(("docker", "build", "--tag", f"{folder.name}-app", "."), cwd=folder, capture_output=True, check=True)
    return in_layers(f"{folder.name}-app", secrets) | in_mount(folder, secrets)


def notes(stack, command):
    return [each for each in stack.haop(command, "--json")["findings"] if each["code"] == "secrets-exposed"]


def _found(contents, secrets):
    assert any(CODE.encode() in each for each in contents), "the search does not see the application's files"
    return {name for name, value in secrets.items() if any(value in each for each in contents)}
