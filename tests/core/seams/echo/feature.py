"""Hooks that record their calls."""

from haop.core.cluster.feature import Feature
from haop.model.finding import Finding, Severity

CALLS = []


class EchoFeature(Feature):
    def before_up(self, cluster):
        CALLS.append("before_up")

    def after_up(self, cluster, progress):
        CALLS.append("after_up")

    def findings(self, cluster, status):
        yield Finding(code="echo", severity=Severity.INFO, message=f"port {cluster.project.spec.sidecars['echo'].port}")

    def stop(self, cluster):
        CALLS.append("stop")
        return False


FEATURE = EchoFeature()
