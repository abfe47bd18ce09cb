"""The work and the libraries that an idle guard does without."""

import ssl
import subprocess
import sys
from datetime import timedelta
from unittest.mock import Mock

import pytest
from cryptography import x509

from haop.cluster.certificate_expiry import not_after
from haop.errors import HaopError
from haop.guard import probes
from haop.guard.observations import ClientAccepted, Miss
from haop.guard.problems import Problems
from haop.model.status import NoAnswer
from haop.postgres.connection import Unanswered
from haop.project import certificates


def test_guard_samples_certificates_without_large_libraries():
    program = """
import sys
from unittest.mock import MagicMock
import haop.cli.guard_process, haop.runtimes.compose.runtime
from haop.cluster import certificate_expiry
certificate_expiry.examine(MagicMock())
print(sorted(sys.modules.keys() & {"cryptography", "jinja2", "rich", "typer"}))
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "[]\n"


@pytest.mark.parametrize("years", [1, 50], ids=["short year", "long year"])
def test_expiry_is_that_of_the_library(tmp_path, monkeypatch, years):
    monkeypatch.setattr(certificates, "_VALID", timedelta(days=365 * years))
    content = ssl.PEM_cert_to_DER_cert(certificates.authority(tmp_path, "shop").read_text())
    assert not_after(content) == x509.load_der_x509_certificate(content).not_valid_after_utc
    for length in range(200):
        with pytest.raises(HaopError, match="unusable certificate"):
            not_after(content[:length])


def test_whole_logins_follow_a_missing_prompt_until_one_succeeds(monkeypatch):
    silent = Unanswered(NoAnswer.SILENT, "no answer")
    server = Mock()
    server.prompt.side_effect = [True, True, False, True]
    server.login.side_effect = [None, silent, silent, None]
    monkeypatch.setattr(probes, "asks_for_password", server.prompt)
    monkeypatch.setattr(probes, "try_connect", server.login)
    threads = probes.Probes(Mock(), Mock(wait=Mock(side_effect=[False] * 7 + [True])), Problems())
    threads._primaries.add("db1")
    threads._connect("db1")
    assert [call[0] for call in server.mock_calls] == ["login", *["prompt"] * 3, *["login"] * 3, "prompt"]
    assert [type(each) for each in threads.drain(0)] == [ClientAccepted, Miss, Miss, ClientAccepted]
