"""The pages that the monitoring serves: the metrics, and the observation."""

import math
import time
from collections.abc import Iterator

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from haop.core.cluster import Cluster
from haop.monitoring import metrics
from haop.monitoring.observation import Observation
from haop.monitoring.server import MUTE, OBSERVATION
from haop.monitoring.snapshot import Sampler


class Pages:
    """Presents a sampler's snapshots as metrics and as an observation."""

    def __init__(self, sampler: Sampler) -> None:
        self._sampler = sampler
        self._registry = CollectorRegistry(auto_describe=False)
        self._registry.register(self)
        self.notifier_seen_at = -math.inf  # when a notifier that can send alerts has last asked

    def observation(self) -> Observation:
        return self._sampler.snapshot().observation

    def page(self, path: str) -> bytes:
        """The observation as JSON; at any other path the metrics, in Prometheus' text format."""
        if path not in {OBSERVATION, MUTE}:
            return generate_latest(self._registry)
        if path == OBSERVATION:
            self.notifier_seen_at = time.monotonic()
        return self.observation().to_json().encode()

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics for the registry of Prometheus' client."""
        self._sampler.forget_answers()
        seen = self._sampler.snapshot()
        for metric in metrics.METRICS:
            kind = CounterMetricFamily if metric.is_counter else GaugeMetricFamily
            family = kind(metric.name, metric.help, labels=metric.labels)
            for labels, value in metrics.samples(metric, seen):
                family.add_metric(labels, value)
            yield family


def text(cluster: Cluster) -> str:
    """The metrics of this moment."""
    sampler = Sampler(cluster)
    try:
        sampler.refresh_slow_metrics()
        return Pages(sampler).page("/metrics").decode()
    finally:
        sampler.close()
