"""The work and the libraries that an idle guard does without."""

import shutil
import ssl
import subprocess
import sys
import tracemalloc
from dataclasses import replace
from datetime import timedelta
from pathlib import PurePosixPath
from unittest.mock import Mock

import pytest
from cryptography import x509

from haop.clients.docker import examination
from haop.clients.docker.host_volume import HostVolume
from haop.clients.postgres.connection import Unanswered
from haop.core.cluster.certificate_expiry import not_after
from haop.core.engines.streaming import node_service
from haop.core.project import certificates
from haop.errors import HaopError
from haop.guard import probes
from haop.guard.observations import ClientAccepted, Miss
from haop.guard.problems import Problems
from haop.model.config.endpoint import ProxySpec
from haop.model.status import NoAnswer
from haop.system import package
from haop.system.files import shipped
from tests.observed import haop_toml


def test_guard_samples_certificates_without_large_libraries():
    program = """
import sys
from unittest.mock import MagicMock
import haop.cli.guard_process, haop.cli.guard_watch, haop.core.runtimes.compose.runtime
from haop.core.cluster import certificate_expiry
certificate_expiry.examine(MagicMock())
print(sorted(sys.modules.keys() & {"cryptography", "jinja2", "rich", "typer"}))
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "[]\n"


def test_only_nodes_of_an_adopted_service_lack_a_health_check():
    adopted = haop_toml(endpoint=ProxySpec(service="db"))
    assert node_service._health_check(haop_toml())
    assert node_service._health_check(adopted) is None
    assert node_service._health_check(adopted.as_follower()) is None


@pytest.mark.parametrize(
    ("image", "has_check"),
    [("postgres", False), ("docker.io/library/postgres:17", False), ("shop/postgres:17", True), ("postgres-x", True)],
)
def test_check_of_another_image_is_replaced(image, has_check):
    spec = haop_toml(endpoint=ProxySpec(service="db"))
    assert bool(node_service._health_check(replace(spec, compose=replace(spec.compose, image=image)))) is has_check


@pytest.mark.parametrize(
    ("leader_key", "change", "calls"),
    [
        ("", 'ln -sfn second "$HAOP_PRIVATE"; rm -r "$HOME/first"', "old newer"),
        ("key", 'echo newer >"$HAOP_PRIVATE/password"', "stat old stat stat newer stat"),
    ],
    ids=["one machine", "hosts"],
)
def test_endpoint_copies_each_version_of_its_secrets_once(tmp_path, leader_key, change, calls):
    script = f"""
mkdir first second; echo old >first/password; echo newer >second/password; ln -s first private
HOME=$PWD HAOP_PRIVATE=$PWD/private HAOP_STATE=$PWD HAOP_LEADER_KEY={leader_key} round=0
id() {{ echo 1; }}
. "$0"
sleep() {{ round=$((round + 1)); if [ $round = 3 ]; then {change}; fi; [ $round -le 4 ]; }}
stat() {{ echo stat >&3; command stat "$@"; }}
copy_secrets() {{ cat "$HAOP_PRIVATE/password"; }}
follow_secrets 3>&1
"""
    argv = ["sh", "-euc", script, str(shipped("templates") / "endpoint/container.sh")]
    assert subprocess.check_output(argv, cwd=tmp_path, text=True).split() == calls.split()


def test_notifier_loads_no_client_of_the_nodes():
    program = "import sys, haop.monitoring.container; print(sorted(sys.modules.keys() & {'docker', 'psycopg'}))"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "[]\n"


def test_digest_does_not_hold_the_whole_package():
    tracemalloc.start()
    try:
        package.digest.__wrapped__()
        assert tracemalloc.get_traced_memory()[1] < 2 * 2**20
    finally:
        tracemalloc.stop()


def test_guard_runs_one_program_for_all_samples_of_a_disk(tmp_path, monkeypatch):
    run, containers = Mock(return_value=Mock(code=0, out="/dev/sda 1 0 1 0% /data\n700 postgres")), Mock()
    containers.inspect.return_value = {"State": {"Status": "running"}, "Config": {"Env": ["PGDATA=/data"]}}
    containers.files.host_volume.return_value = HostVolume(str(tmp_path), PurePosixPath("/data"))
    monkeypatch.setattr(examination, "run_inside", run)
    monkeypatch.setenv("HAOP_VOLUMES", "/volumes")
    for mode in (0o700, 0o755):
        tmp_path.chmod(mode)
        disk = examination.data_directory(containers, "db1")
        assert (disk.filesystem, disk.owned, disk.mode) == ("/dev/sda", True, mode)
        assert disk.size_bytes == shutil.disk_usage(tmp_path).total
    assert run.call_count == 1


@pytest.mark.parametrize("years", [1, 50], ids=["short year", "long year"])
def test_expiry_is_that_of_the_library(tmp_path, monkeypatch, years):
    monkeypatch.setattr(certificates, "_VALIDITY", timedelta(days=365 * years))
    content = ssl.PEM_cert_to_DER_cert(certificates.authority(tmp_path, "shop").read_text())
    assert not_after(content) == x509.load_der_x509_certificate(content).not_valid_after_utc
    for length in range(200):
        with pytest.raises(HaopError, match="unusable certificate"):
            not_after(content[:length])


def test_each_probe_with_a_new_connection_is_a_whole_login(monkeypatch):
    monkeypatch.setattr(probes, "try_connect", Mock(side_effect=[None, Unanswered(NoAnswer.SILENT, "no answer"), None]))
    wait = Mock(side_effect=[False, False, False, True])
    threads = probes.Probes(Mock(), Mock(wait=wait), Problems())
    threads._primaries.add("db1")
    threads._connect("db1")
    assert [call.args[0] for call in wait.mock_calls] == [5, 5, 1, 5]
    assert [type(each) for each in threads.drain(0)] == [ClientAccepted, Miss, ClientAccepted]
