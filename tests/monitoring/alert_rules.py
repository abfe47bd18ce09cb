"""haop's alert rules for Prometheus, by name."""

import yaml

from haop.monitoring import alerts

ALERTS = {rule["alert"]: rule for group in yaml.safe_load(alerts.rules())["groups"] for rule in group["rules"]}
