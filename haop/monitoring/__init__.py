"""Metrics for Prometheus, and the alerts that they are for."""
