"""Sidecars: the services beside the nodes, one module each. See `haop.model.config.sidecar`."""
