"""Creates a command's client from the shared options and the environment."""

from __future__ import annotations

import os
from collections.abc import Callable

from blixard.cli.base import preload
from blixard.cli.base.settings import Settings
from blixard.client import address
from blixard.client.aio import AsyncClient
from blixard.client.calls.base import log_warning
from blixard.client.retry import RetryPolicy

CALL_SECONDS = 120.0


def open_client(
    settings: Settings,
    *,
    attempts: int,
    timeout: float = CALL_SECONDS,
    on_warning: Callable[[str], None] = log_warning,
) -> AsyncClient:
    """Return a client for the endpoint in `settings`.

    :raises BlixardError: INVALID_ARGUMENT if the endpoint or the credentials are unusable.
    """
    endpoint = settings.endpoint or address.DEFAULT_ENDPOINT
    credentials = address.Credentials(
        token=(settings.token or "").strip(),  # an env file may add a carriage return
        ca_file=settings.ca_file or "",
        caller=os.environ.get("BLIXARD_CALLER", ""),
        cert_file=os.environ.get("BLIXARD_CERT_FILE", ""),
    )
    addresses = address.parse_all(endpoint)
    if any(entry.scheme not in {"grpc", "grpc+unix", "quic"} for entry in addresses):
        preload.aiohttp()
    return AsyncClient(
        endpoint,
        token=credentials.token,
        ca_file=credentials.ca_file,
        caller=credentials.caller,
        cert_file=credentials.cert_file,
        timeout=timeout,
        retry=RetryPolicy(attempts=attempts),
        members=False,  # the process exits too soon to use discovered members
        on_warning=on_warning,
    )
