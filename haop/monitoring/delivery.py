"""Sends a message to the addresses of `NOTIFY_URLS`, through Apprise, a webhook or a program; and the heartbeat."""

import hashlib
import logging
import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote_to_bytes, urlsplit

import requests
from requests.auth import HTTPBasicAuth

from haop.errors import BadConfiguration, CommandFailed
from haop.model.config.sections import EXAMPLES, NOTIFY_URLS, PROGRAM
from haop.monitoring.messages import Message
from haop.system import programs
from haop.system.clock import scaled

_LOG = logging.getLogger(__name__)
logging.getLogger("urllib3").setLevel(logging.ERROR)  # its warning about a malformed answer quotes the URL, a secret
_SECONDS = 10
_HEARTBEAT_SECONDS = 60.0
# The attributes in which Apprise's plugins list their recipients. The names are part of the keys of stored queues.
_LISTS = ("targets", "topics", "channels")


@dataclass(frozen=True, slots=True, kw_only=True)
class Recipient:
    """One recipient of an address. Apprise reports a failure if any recipient of a URL fails, so each is on its own."""

    name: str  # without a secret
    url: str = field(repr=False)
    part: tuple[str, int] | None = None  # the plugin's list of recipients, and the index of this one
    target: str | None = field(default=None, repr=False)  # this recipient as Apprise writes it in a URL
    is_group: bool = False  # several recipients that cannot be separated: a failure may be a partial success
    is_readable: bool = True
    is_webhook: bool = False  # no plugin of Apprise claims its address

    @property
    def problem(self) -> str | None:
        """Why nothing can be sent to the recipient, as far as that is known without an attempt."""
        if self.url.startswith(PROGRAM) and not shutil.which(self.url.partition("://")[2]):
            return f"{self.name} is no program that can be run there"
        return None if self.is_readable else self.name

    @property
    def key(self) -> str:
        """The key of the recipient's stored queue, which stays the same if the addresses are reordered."""
        return hashlib.sha256(f"{self.url} {self.part}".encode()).hexdigest()[:16]

    def send(self, message: Message) -> bool:
        """Send the message, and return whether the recipient has accepted it."""
        if self.url.startswith(PROGRAM):
            try:
                programs.run((self.url.partition("://")[2], message.title, message.body), timeout=_SECONDS)
            except CommandFailed:  # its output may contain a secret
                return False
            return True
        if self.is_webhook:
            return _post(self.url, message)
        return self.is_readable and self.send_with_apprise(message)

    def send_with_apprise(self, message: Message) -> bool:
        """Send the message through the plugin for this address, and return whether the recipient has accepted it."""
        if not (service := _service(self.url, self.target)):
            return False
        apprise = _apprise()
        sender = apprise.Apprise()
        sender.add(service)
        kind = getattr(apprise.NotifyType, message.kind.upper())  # an enum only since Apprise 1.9.4
        # With a format, Apprise escapes the text for services that take HTML, such as Telegram.
        options = {"notify_type": kind, "body_format": apprise.NotifyFormat.TEXT}
        return bool(sender.notify(title=message.title, body=message.body, **options))


def addresses(values: Mapping[str, str]) -> Sequence[str]:
    """Return the notification URLs from the values of `.env`.

    Raises:
        BadConfiguration: there is none.
    """
    if not (urls := values.get(NOTIFY_URLS, "").split()):
        raise BadConfiguration(f".env: {NOTIFY_URLS} is missing or empty", hint=EXAMPLES)
    return urls


def recipients(urls: Sequence[str]) -> list[Recipient]:
    """Return the recipients of all addresses."""
    return [each for number, url in enumerate(dict.fromkeys(urls), start=1) for each in _recipients(number, url)]


def _recipients(number: int, url: str) -> list[Recipient]:
    scheme = url.partition(":")[0]
    if url.startswith(PROGRAM):
        return [Recipient(name=f"{scheme} (address {number})", url=url)]
    service = _service(url)  # first: Apprise knows the https addresses of Slack and others, which need their format
    if not service and is_webhook(url):
        return [Recipient(name=f"{scheme} (address {number})", url=url, is_webhook=True)]
    if not service:
        return [Recipient(name=f"address {number}, which Apprise cannot read", url=url, is_readable=False)]
    separate = [
        Recipient(name=f"{scheme} (address {number}, recipient {part[1] + 1})", url=url, part=part, target=target)
        for part, target in _separate_targets(url, service).items()
    ]
    return separate or [Recipient(name=f"{scheme} (address {number})", url=url, is_group=len(service) > 1)]


def _separate_targets(url: str, service: Any) -> dict[tuple[str, int], str]:
    """Return the targets of a URL with several recipients, by `Recipient.part`.

    The result is empty unless the plugin that Apprise builds for each target has exactly that recipient.
    """
    for name in _LISTS:
        listed = getattr(service, name, None)
        if isinstance(listed, list) and len(listed) == len(service) > 1:
            with suppress(Exception):  # any plugin's code; the recipients then stay a group
                targets = _apprise().plugins.url_to_dict(service.url())["targets"]  # the plugin's URL lists them singly
                reached = [getattr(_service(url, target), name, None) for target in targets]
                return {(name, index): targets[reached.index([each])] for index, each in enumerate(listed)}
    return {}


def is_webhook(url: str) -> bool:
    """Return whether the text is a whole URL of HTTP."""
    try:
        parts = urlsplit(url)
        return parts.scheme in {"http", "https"} and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False


def _post(url: str, message: Message) -> bool:
    """Post the fields of Apprise's `json://`. That plugin would take the URL's query for its own options."""
    document = {"version": "1.0", "title": message.title, "message": message.body, "type": message.kind}
    parts, login = urlsplit(url), None
    if parts.username is not None:  # as bytes: requests encodes text as Latin-1
        login = HTTPBasicAuth(unquote_to_bytes(parts.username), unquote_to_bytes(parts.password or ""))
    try:
        with requests.post(url, json=document, auth=login, timeout=_SECONDS, stream=True) as answer:
            # Most redirections turn the request into a GET without the message.
            return answer.status_code // 100 == 2 and answer.request.method == "POST"
    except requests.RequestException, ValueError:  # its text may contain the URL, a secret
        return False


def _service(url: str, target: str | None = None) -> Any:
    """Return Apprise's plugin for the URL, or for only one of its targets; None if Apprise cannot read the URL."""
    apprise = _apprise()
    try:
        return apprise.Apprise.instantiate({**apprise.plugins.url_to_dict(url), "targets": [target]} if target else url)
    except Exception:  # noqa: BLE001 - any plugin's parser; one bad address must not stop the others, or be quoted
        return None


def _apprise() -> Any:
    import apprise  # noqa: PLC0415 - it takes 300 ms

    logging.getLogger("apprise").setLevel(logging.CRITICAL + 1)  # its messages quote tokens
    return apprise


def send_heartbeats(url: str | None, can_alert: Callable[[], bool]) -> None:
    """Request the URL once a minute while an alert could be sent: an outside service notices when the requests stop."""
    while url:
        if not can_alert():
            time.sleep(1)
            continue
        if problem := send_heartbeat(url):
            _LOG.warning("the heartbeat was not received: %s", problem)
        time.sleep(scaled(_HEARTBEAT_SECONDS))


def send_heartbeat(url: str) -> str | None:
    """Request the URL once, and return the kind of any failure."""
    try:
        requests.get(url, timeout=_SECONDS).raise_for_status()
    except (requests.RequestException, ValueError) as error:  # its text may contain the URL, a secret
        return type(error).__name__
    return None
