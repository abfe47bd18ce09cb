"""What the program is told: variables for the addresses, and files for the secrets."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from haop.backup.sftp_address import SftpAddress
from haop.backup.store.remote import Store, kibibytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    store: Store
    repository: Path
    secrets: Path  # a folder with key_id, key, password, and with the owner's consent configuration.json
    state: Path  # the service's own folder, which outlasts a command
    keep_seconds: int | None  # No younger object is deleted; None: none at all.
    is_rehearsal: bool = False
    in_container: bool = False

    @classmethod
    def from_variables(cls, variables: Mapping[str, str], as_of: str = "") -> Self:
        secrets, server = Path(variables["HAOP_SECRETS"]), variables.get("HAOP_SFTP", "").split()
        key_id, key, password = (
            (secrets / name).read_text(encoding="utf-8").rstrip("\n") for name in ("key_id", "key", "password")
        )
        store = Store(
            path=variables["HAOP_STORE"],
            sftp=SftpAddress(user=server[0], host=server[1], port=int(server[2])) if server else None,
            host_keys=tuple(filter(None, variables.get("HAOP_HOST_KEYS", "").split(","))),
            endpoint=variables["HAOP_ENDPOINT"],
            region=variables["HAOP_REGION"],
            upload_kibibytes=kibibytes(variables["HAOP_LIMIT"]),
            key_id=key_id,
            key=key,
            password=password,
            as_of=as_of,
        )
        return cls(
            store=store,
            repository=Path(variables["HAOP_REPOSITORY"]),
            secrets=secrets,
            state=Path(variables["HAOP_STATE"]),
            keep_seconds=int(variables["HAOP_KEEP"]) if variables["HAOP_KEEP"] else None,
            is_rehearsal=variables.get("HAOP_REHEARSAL") == "yes",
            in_container=variables.get("HAOP_IN_CONTAINER") == "yes",
        )
