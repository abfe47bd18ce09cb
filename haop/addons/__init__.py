"""What a cluster has beside its nodes. Each package is a small feature that needs only the core.

Clients reach the nodes through `endpoint/` and `pooler/`, with the addresses of `connect/`; `web/` is the demo.
`logical/`, `unreplicated/` and `warmup/` give a standby what streaming replication does not. Begin with `pooler/`.
"""
