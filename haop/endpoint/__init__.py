"""The endpoint: one address that always leads to the primary, for applications that know one host.

HAProxy does the work, with the scripts of `templates/endpoint/`, and needs no haop for it. Here is what haop adds:
`addresses` says where it is, `control` tells it of planned stops, `findings` examines it, and `supervision` lets the
guard start it again. `haop.model.config.endpoint` has its settings, `haop.endpoint.config` its services.
"""
