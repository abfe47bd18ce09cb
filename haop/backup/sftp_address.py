"""The address of an offsite store's SFTP server."""

from dataclasses import dataclass

SSH_PORT = 22


@dataclass(frozen=True, slots=True, kw_only=True)
class SftpAddress:
    user: str
    host: str
    port: int = SSH_PORT

    @property
    def known_host(self) -> str:
        """The server's name in OpenSSH's file known_hosts."""
        return self.host if self.port == SSH_PORT else f"[{self.host}]:{self.port}"
