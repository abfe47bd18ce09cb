"""Prometheus metrics, notifications and the `[monitoring]` sidecar.

Begin in `metrics.py` for the metrics, or in `notifications.py` for `[notify]`.
"""
