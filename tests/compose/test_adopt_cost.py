"""An adoption repeats none of its slow steps."""

from collections import Counter

from haop.docker import containers as docker_containers
from haop.docker import temporary
from haop.docker.containers import Containers
from haop.docker.engine import run_inside
from haop.runtimes.compose.bundle import APPLY
from tests.compose.application import Stack


def test_adoption_applies_twice_and_runs_three_temporary_containers(haop, folder, monkeypatch):
    programs, started = Counter(), []
    create, start = temporary.create, Containers.start

    def counting_create(client, image, argv, *arguments, **settings):
        if argv != temporary.NO_PROGRAM:
            programs[argv[0]] += 1
        return create(client, image, argv, *arguments, **settings)

    def counting_start(containers, service):
        started.append(service)
        start(containers, service)

    variables = "POSTGRES_USER: shop, POSTGRES_PASSWORD: secret", "PGUSER: shop, PGPASSWORD: secret"
    with Stack(folder, 17, *variables).running() as stack, monkeypatch.context() as patch:
        patch.setattr(temporary, "create", counting_create)
        patch.setattr(Containers, "start", counting_start)
        assert (done := stack.adopt(haop, "--backup", str(folder / "backups"))).code == 0, done
        assert "db2" not in started[started.index("backup") :]  # the first backup must not compete with the clone
        assert programs == {"sleep": 1, "sh": 2}  # the client; the copy of HAProxy, and the move
        assert started.count(APPLY) == 2  # the configuration, and the final record

        assert_doctor_and_an_idle_up_ask_the_backup_service_once(haop, patch)
        assert started.count(APPLY) == 2


def assert_doctor_and_an_idle_up_ask_the_backup_service_once(haop, monkeypatch):
    commands = Counter()

    def counting_run(client, container, argv, **options):
        commands[argv[-1]] += 1
        return run_inside(client, container, argv, **options)

    monkeypatch.setattr(docker_containers, "run_inside", counting_run)
    assert "dropped table" in (done := haop("doctor")).out, done
    assert commands.pop("health") == 1

    assert (done := haop("up")).code == 0, done
    assert (commands["health"], commands["passwords"], commands["note"]) == (1, 1, 1)
