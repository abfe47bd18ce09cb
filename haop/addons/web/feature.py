"""The hook: `haop up` ends only when the demo application answers, so that the next command can request its pages."""

from haop.addons.web.config import Web
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.model.service import State
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_START_SECONDS = 300.0  # the start period of the health check in compose/web/Dockerfile


class WebFeature(Feature):
    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Wait for the demo, which first creates its tables. Of another application haop knows no page."""
        web = cluster.project.spec.sidecars.get(Web.name)
        if not (isinstance(web, Web) and web.is_demo and cluster.runtime.state(web.name).state is State.RUNNING):
            return
        from haop.addons.web.demo import is_live  # noqa: PLC0415 - every command loads this hook

        if not is_live(web.port):
            with tolerated("the demo application does not answer yet"), progress.step("wait for the application"):
                wait_until(lambda: is_live(web.port), deadline=_START_SECONDS, pause=0.2, waiting_for="the application")


FEATURE = WebFeature()
