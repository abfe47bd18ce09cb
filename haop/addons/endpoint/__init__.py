"""The endpoint: one address that always leads to the primary, for applications that take only one host.

HAProxy does the work, with the scripts of `templates/endpoint/`, and needs no haop for it. Begin with `config.py`,
which defines the services and their addresses. `feature.py` holds new connections during a planned stop and lets the
guard restart a dead endpoint, and `findings.py` checks it. The settings are in `haop.model.config.endpoint`.

The kernel could forward packets faster than HAProxy, but if the endpoint's container died, a waiting client would then
get no error for hours.
"""
