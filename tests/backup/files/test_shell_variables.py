"""The values that Compose has taken from the shell are read from its containers. Compose itself is the oracle."""

import pytest

from haop.application import compose_project, shell_variables
from haop.application.stack import Stack
from haop.clients.docker.daemon import Docker
from tests.backup.files.application import write
from tests.backup.files.stacks import project

__all__ = ["project"]  # a fixture

COMPOSE = """
x-common: &common
  image: debian:${SUITE:-bookworm}-slim
  restart: ${RESTART:-no}
services:
  app:
    <<: *common
    user: ${USER_ID}:${GROUP_ID:-0}
    command: serve --token "${TOKEN}" --price $$5
    entrypoint: start ${OPTIONS} --now ${FURTHER}
    ports: ["127.0.0.1:${PORT:-8000}:80", {target: 443, published: "${TLS_PORT}", host_ip: 127.0.0.1}]
    volumes: ["${UPLOADS:?}/pictures:/pictures", "${PWD}/src:/src", "./${STATE}:/state:ro"]
    labels: ["router=Host(`${DOMAIN}`)"]
    environment:
      URL: postgres://shop:${PASSWORD}@db/${IN_FILE}
      KEY: ${KEY:?set it}
      PASSED_ON:
      NEVER_SET:
      BLANK: ${BLANK}
      USUAL: ${USUAL:-usual}
      OVERRIDDEN: ${OVERRIDDEN}
      DERIVED: ${DERIVED}
  worker:
    <<: *common
    command: [work, "--queue=${QUEUE}"]
    environment: [LISTED, "MODE=${MODE-quick}"]
    env_file: [./worker.env]
    networks: [back]
networks:
  back: {name: "${COMPOSE_PROJECT_NAME}-${NETWORK}"}
"""
SHELL = {
    "SUITE": "trixie", "RESTART": "on-failure", "USER_ID": "1234", "GROUP_ID": "99", "TOKEN": "t0ken", "PORT": "18731",
    "TLS_PORT": "18732", "STATE": "state/a", "DOMAIN": "shop.example", "PASSWORD": "p@ss:/x", "PASSED_ON": "a # b",
    "KEY": "it's \"$5\" \\ a\nsecond line", "OVERRIDDEN": "of the shell", "QUEUE": "mail", "LISTED": "$HOME",
    "MODE": "", "NETWORK": "inner", "SALT": "s4lt", "NAMED": "by name",
}  # fmt: skip


def create(folder, project, compose, shell):
    write(folder / project.name / "compose.yaml", compose)
    compose_project.run_compose(project, "create", variables=shell)
    return shell_variables.of_project(project, Stack(project).observe().record(Docker()))


def test_empty_shell_gets_the_same_configuration_from_the_found_values(folder, project):
    env = write(folder / project.name / ".env", "IN_FILE=shop\nOVERRIDDEN=of the file\nDERIVED=${IN_FILE}-2\n")
    write(env.with_name("worker.env"), "OWN=1\nHASH=${OWN}-${SALT}\nNAMED\nPRICE='$UNUSED'\nMODE=${UNUSED}\n")
    shell = {**SHELL, "UPLOADS": str(folder / "uploads")}

    found = create(folder, project, COMPOSE, shell)

    expected = compose_project.configuration(project, variables=shell)
    env.write_text(env.read_text() + shell_variables.assignments(found.values))
    assert (found.values, found.unknown) == (shell, ())
    assert compose_project.configuration(project) == expected
    assert shell_variables.of_project(project, Stack(project).observe().record(Docker())).values == {}


@pytest.mark.parametrize(("limit", "unknown"), [("${SIZE}", ("SIZE",)), ("${SIZE:-64m}", ())])
def test_value_that_no_container_shows_is_named_unless_it_has_a_default(folder, project, limit, unknown):
    compose = f"services:\n  app:\n    image: debian:trixie-slim\n    shm_size: {limit}\n"
    found = create(folder, project, compose, {"SIZE": "32m"})
    write(folder / project.name / ".env", "SIZE=32m")
    assert found.unknown == unknown
