"""The address of an offsite store, and the secrets that open it. Pure."""

import ipaddress
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Self
from urllib.parse import urlsplit

from haop.backup.config import Offsite
from haop.backup.store.remote import PRIVATE_KEY
from haop.core.project import CONFIG, ENV, Edit, env_file, toml_text
from haop.errors import Refused
from haop.model.config.table import SpecError, Table

STORE, ENDPOINT, REGION, HOST_KEY = "OFFSITE_STORE", "OFFSITE_ENDPOINT", "OFFSITE_REGION", "OFFSITE_HOST_KEY"
KEY_ID, KEY, PASSWORD = Offsite.keys
VARIABLES = (STORE, ENDPOINT, REGION, HOST_KEY, KEY_ID, KEY, PASSWORD)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreAccess:
    """All that is needed to read and write a store."""

    url: str
    endpoint: str = ""  # "": Amazon S3
    region: str = ""
    host_keys: tuple[str, ...] = ()
    key_id: str = field(default="", repr=False)
    key: str = field(default="", repr=False)
    password: str = field(default="", repr=False)  # "": none is chosen yet

    @classmethod
    def from_variables(cls, values: Mapping[str, str], source: str = STORE) -> Self:
        """Validate the variables of a recovery file, and ignore those of the other kind of store.

        Raises:
            Refused: a value is invalid. The error names its variable, or `source` for the URL.
        """
        url = checked_url(values.get(STORE, ""), source)
        if is_sftp(url):
            # ssh-keyscan prints comments too.
            lines = (line for line in values.get(HOST_KEY, "").splitlines() if not line.startswith("#"))
            keys = [" ".join(each.split()) for line in lines for each in line.split(",") if each.strip()]
            offsite = _parse({"store": url, "host_key": keys}, source)
        else:
            given = {"endpoint": values.get(ENDPOINT, "").strip(), "region": values.get(REGION, "").strip()}
            offsite = _parse({"store": url, **given}, source)
        for name in Offsite.keys:
            value = values.get(name, "")
            if re.search(r"[\r\n\0]", value) and not (name == KEY and offsite.sftp and PRIVATE_KEY in value):
                raise Refused(f"{name} contains a line break or a zero byte", hint="give its value on one line")
        return cls(
            url=url,
            endpoint=offsite.endpoint,
            region=offsite.region,
            host_keys=offsite.host_keys,
            key_id="" if offsite.sftp else values.get(KEY_ID, ""),
            key=values.get(KEY, ""),
            password=values.get(PASSWORD, ""),
        )

    @property
    def variables(self) -> dict[str, str]:
        """The variables of the recovery file that have a value."""
        values = (self.url, self.endpoint, self.region, ",".join(self.host_keys), self.key_id, self.key, self.password)
        return {name: value for name, value in zip(VARIABLES, values, strict=True) if value}

    @property
    def offsite(self) -> Offsite:
        """The table `[offsite]` with only this address."""
        return _parse(self._table, STORE)

    @property
    def is_loopback(self) -> bool:
        """Whether the store's address means the caller's own machine, which in a container is that container."""
        try:
            host = urlsplit(self.url if is_sftp(self.url) else self.endpoint).hostname or ""
            return host == "localhost" or ipaddress.ip_address(host).is_loopback
        except ValueError:
            return False

    @property
    def edits(self) -> tuple[Edit, ...]:
        """The edits of `haop.toml` and `.env` that set this store. The other keys of `[offsite]` stay."""
        secrets = {name: self.variables.get(name) for name in Offsite.keys}
        return (
            Edit(CONFIG, partial(toml_text.with_table, table=Offsite.name, values=self._table)),
            Edit(ENV, partial(env_file.with_values, changes=secrets)),
        )

    @property
    def _table(self) -> dict[str, object]:
        values = {"store": self.url, "endpoint": self.endpoint, "region": self.region, "host_key": [*self.host_keys]}
        return {key: value or None for key, value in values.items()}


def is_sftp(url: str) -> bool:
    """Return whether a store's URL is that of an SFTP server."""
    return url.startswith("sftp://")


def is_same_store(first: Mapping[str, str], second: Mapping[str, str]) -> bool:
    """Return whether the variables of two recovery files name the same path at the same provider."""
    return all(
        normalised_url(first.get(name, "")) == normalised_url(second.get(name, "")) for name in (STORE, ENDPOINT)
    )


def normalised_url(text: str) -> str:
    """Return a store's URL without surrounding spaces and trailing slashes."""
    return re.sub(r"(?<=[^:/])/+$", "", text.strip())


def checked_url(text: str, source: str) -> str:
    """Return the normalised URL of a store. Refuses an invalid one, and names its `source`, such as an option."""
    url = normalised_url(text)
    if re.search(r":.*@|\?", url.split("://", 1)[-1]):  # the usual error would print a secret
        raise Refused(f"{source}: a store's URL takes no password and no parameters", hint=f"set {KEY} instead")
    _parse({"store": url, "host_key": "ssh-rsa AAAAA"}, source)  # the real host key is asked for later
    return url


def project_variables(config: str, env: str) -> dict[str, str]:
    """Return the variables of a recovery file that the texts of a valid `haop.toml` and of `.env` have."""
    values = {name: value for name, value in env_file.values(env).items() if name in VARIABLES}
    if table := toml_text.parse(config).get(Offsite.name):
        offsite = _parse(table, CONFIG)
        values |= {STORE: table["store"], ENDPOINT: offsite.endpoint, REGION: offsite.region}
        values[HOST_KEY] = ",".join(offsite.host_keys)
    return {name: values[name] for name in VARIABLES if values.get(name)}


def _parse(values: Mapping[str, object], source: str) -> Offsite:
    table = Table(Offsite.name, {key: value for key, value in values.items() if value})
    try:
        offsite = Offsite.from_table(table, given=True)
    except SpecError as error:
        if error.key == table.key("store"):
            hint = f"for example s3://backups/shop; the address of a provider other than Amazon goes into {ENDPOINT}"
            raise Refused(f"{source}: {error.problem}", hint=hint) from None
        name = error.key.upper().replace(".", "_")
        example = "for example: https://s3.example.com" if name == ENDPOINT else None
        # Without the value: it may be a secret that was pasted at the wrong question.
        raise Refused(f"{name}: {error.problem.partition(', not ')[0]}", hint=example) from None
    assert offsite
    return offsite
