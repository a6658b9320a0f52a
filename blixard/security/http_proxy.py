"""An HTTP proxy for outgoing requests, whose password is in a file instead of the settings."""

from __future__ import annotations

import asyncio
from pathlib import Path
from urllib.parse import quote

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code


class HttpProxy(Value, frozen=True):
    """A proxy at `url`, or none if that is empty. `direct_hosts` are reached without it."""

    url: str = ""
    user: str = ""
    password_file: str = ""
    direct_hosts: tuple[str, ...] = ()

    async def url_for(self, host: str) -> str | None:
        """Return the proxy's URL with its credentials, or None for a direct connection.

        The file is read each time, so that a new password needs no restart.

        :raises BlixardError: FAILED_PRECONDITION if the file cannot be read.
        """
        if not self.url or host.lower() in map(str.lower, self.direct_hosts):
            return None
        if not self.user:
            return self.url
        try:
            password = await asyncio.to_thread(Path(self.password_file).read_bytes)
        except OSError as error:
            message = f"cannot read the proxy's password in {self.password_file}: {error.strerror}"
            raise BlixardError(Code.FAILED_PRECONDITION, message) from error
        credentials = (quote(part, safe="") for part in (self.user.encode(), password.strip()))
        return self.url.replace("://", f"://{':'.join(credentials)}@", 1)


NO_PROXY = HttpProxy()
