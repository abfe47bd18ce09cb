"""The cluster of a release, whose `haop.toml` lacks the keys that have got another default since."""

import re

from tests import support
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker
from tests.guard.conftest import await_watching
from tests.releases.versions import CURRENT, LAST, released
from tests.steps.adoption.shop import SHOP


def test_only_haop_up_turns_the_new_defaults_on_and_says_so_once(folder, caplog):
    def turned_on():
        caplog.clear()
        CURRENT.run(folder, "up", "--yes")
        return re.findall(r"from now on (.*?)[,;]", caplog.text)

    with released(LAST) as old, Stack(folder, 17, *SHOP).running() as stack:
        old.run(folder, "adopt", "db", "--yes", "--first-port", str(support.free_ports(2)))
        config = stack.project / "haop.toml"
        config.write_text(text := re.sub(r"(?m)^(service = true|stop_with_stack = ).*\n", "", config.read_text()))
        old.run(folder, "up", "--yes")

        # Until then the guard counts as a process, because at boot nothing would start a service.
        CURRENT.run(folder, "guard", "stop")
        assert not CURRENT.json(folder, "guard", "status", code=3)["service"]

        assert turned_on() == [
            "the guard is a service",
            "the nodes stop and start with db",
            "a drill that interrupts clients needs --allow-production",
        ]
        assert (turned_on(), config.read_text()) == ([], text)
        assert CURRENT.json(folder, "guard", "status")["service"]
        await_watching(stack.cluster)
        stack.compose("stop")
        assert docker("ps", "--quiet", "--filter", f"name={stack.name}-ha-db") == ""
