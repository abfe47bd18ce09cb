"""Stops and continues the WAL receiver of a protected stack."""

_SIGNAL_RECEIVER = (
    'for each in /proc/[0-9]*; do if grep -qsx pg_receivewal "$each/comm"; then kill -{} "${{each#/proc/}}"; fi; done'
)


def signal_receiver(shop, name):
    """A stopped pg_receivewal is one that waits for its disk."""
    shop.docker("exec", "-upostgres", shop.backup, "sh", "-c", _SIGNAL_RECEIVER.format(name))
