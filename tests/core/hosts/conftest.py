"""Every test of this folder that starts a server runs Patroni."""

import pytest


def pytest_collectstart(collector):
    if isinstance(collector, pytest.Module):
        collector.add_marker(pytest.mark.runtimes("hosts"))
