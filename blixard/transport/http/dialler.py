"""Runs HTTP over connections that a custom dialler makes, for example through SSH."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Protocol

import aiohttp

from blixard.model.errors import BlixardError

if TYPE_CHECKING:
    from aiohttp.client_proto import ResponseHandler
    from aiohttp.tracing import Trace


class Dialler(Protocol):
    """Makes connections to one daemon."""

    async def connect(self) -> socket.socket:
        """Return a connected socket, which the caller closes.

        :raises BlixardError: on failure.
        """

    def lost(self, reason: str) -> BlixardError:
        """Return the error for a broken connection, given the reason that the client saw."""

    async def close(self) -> None:
        """Release the underlying resources, such as an SSH session."""


class DiallingConnector(aiohttp.BaseConnector):
    """An aiohttp connection pool that connects through a Dialler."""

    def __init__(self, dialler: Dialler, *, keepalive_seconds: float) -> None:
        super().__init__(limit=0, keepalive_timeout=keepalive_seconds)
        self._dialler = dialler

    async def _create_connection(
        self,
        req: aiohttp.ClientRequest,
        traces: list[Trace],
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109 - named by aiohttp
    ) -> ResponseHandler:
        sock = await self._dialler.connect()
        _, protocol = await self._loop.create_unix_connection(self._factory, sock=sock)
        return protocol
