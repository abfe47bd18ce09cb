import pytest

from tests.unit.simulation import engine


@pytest.fixture(scope="module", autouse=True)
def simulated_servers():
    with pytest.MonkeyPatch.context() as patched:
        engine.replace_input_and_output(patched)
        yield
