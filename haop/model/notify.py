"""The table `[notify]` of `haop.toml`: whether the guard tells somebody what happened."""

from haop.model.table import SpecError, Table

ADDRESSES, HEARTBEAT = "NOTIFY_URLS", "HEARTBEAT_URL"  # keys of `.env`: they contain tokens and passwords
EXAMPLES = f"examples for {ADDRESSES} in .env: slack:// tgram:// mailto:// json:// (a webhook): https://appriseit.com"


def notifies(top: Table) -> bool:
    """Whether the document has the table, which is empty.

    Raises:
        SpecError: the table has a key, or [monitoring] is there, too.
    """
    top.table("notify", required=False).close()
    if "notify" in top.values and "monitoring" in top.values:
        raise SpecError("notify", "[monitoring] sends the messages; remove one of both")
    return "notify" in top.values
