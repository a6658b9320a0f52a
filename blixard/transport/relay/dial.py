"""Opens an authenticated WebSocket to a relay."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from blixard.aiokit.abandonable import run_abandonable
from blixard.model.errors import invalid
from blixard.security.peer_id import PeerKey
from blixard.security.tls import foreign_server_context
from blixard.transport.relay import frames
from blixard.transport.relay.frames import FrameType
from blixard.transport.relay.websocket import MESSAGE_SIZE_LIMIT, abort, limit_buffering, read_frame


class RelayRefusedError(Exception):
    """The relay answered, but did not accept this client."""


def parse_url(url: str) -> URL:
    """Parse the URL of a relay.

    :raises BlixardError: INVALID_ARGUMENT unless the URL is ``https://HOST[:PORT]``.
    """
    try:
        parsed = URL(url)
        extras = parsed.user or parsed.password or parsed.query_string or parsed.fragment
        if parsed.scheme == "https" and parsed.port and parsed.path == "/" and not extras:
            return parsed.origin()
    except ValueError:
        pass
    raise invalid("url", "the URL of a relay must have the form https://HOST or https://HOST:PORT")


def tls_context(ca_pem: bytes) -> ssl.SSLContext:
    """Return a context that trusts the system's CAs and those in `ca_pem`. Blocking."""
    context = foreign_server_context()
    if ca_pem:
        context.load_verify_locations(cadata=ca_pem.decode("ascii", errors="ignore"))
    return context


@asynccontextmanager
async def connect(
    url: URL, key: PeerKey, *, token: str, context: ssl.SSLContext, timeout_seconds: float
) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    """Connect to a relay and authenticate. Leaving the block never waits for the relay.

    :raises RelayRefusedError, FrameError, OSError, aiohttp.ClientError: on failure.
    """
    cleanup = ExitStack()

    async def require_upgrade(
        request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        response = await send(request)
        cleanup.callback(response.close)
        # Raising here also stops aiohttp from following an HTTP redirect, which could lead to a
        # host that is not a configured relay.
        if response.status != 101:
            raise RelayRefusedError(f"the server answered with HTTP status {response.status}")
        if response.connection is not None and (transport := response.connection.transport):
            limit_buffering(transport)
            cleanup.callback(abort, transport)
        return response

    connector = aiohttp.TCPConnector(resolver=_Resolver(), use_dns_cache=False, ssl=context)
    async with aiohttp.ClientSession(
        connector=connector, middlewares=(require_upgrade,), timeout=aiohttp.ClientTimeout()
    ) as session:
        with cleanup:
            async with asyncio.timeout(timeout_seconds):
                websocket = await session.ws_connect(
                    url.with_path(frames.PATH),
                    protocols=frames.PROTOCOLS,
                    headers={"Authorization": f"Bearer {token}"} if token else None,
                    max_msg_size=MESSAGE_SIZE_LIMIT,
                    timeout=aiohttp.ClientWSTimeout(ws_close=1.0),
                )
                await _authenticate(websocket, key)
            yield websocket


def certificate_expiry_ms(
    connection: aiohttp.ClientWebSocketResponse | asyncio.BaseTransport,
) -> int:
    """Return when the server's certificate expires, as Unix time; 0 if the connection has ended."""
    certificate = connection.get_extra_info("peercert")
    return 1000 * ssl.cert_time_to_seconds(certificate["notAfter"]) if certificate else 0


async def check_certificate(
    url: URL, relay_ip: str, *, context: ssl.SSLContext, timeout_seconds: float
) -> int:
    """Verify the relay's current certificate with a TLS handshake. Return `certificate_expiry_ms`.

    :raises OSError: on failure. For an untrusted certificate, ``ssl.SSLCertVerificationError``.
    """
    assert url.port is not None and url.raw_host is not None
    async with asyncio.timeout(timeout_seconds):
        transport, _ = await asyncio.get_running_loop().create_connection(
            asyncio.Protocol,
            relay_ip,
            url.port,
            ssl=context,
            server_hostname=url.raw_host.rstrip("."),
        )
    try:
        return certificate_expiry_ms(transport)
    finally:
        abort(transport)


async def _authenticate(websocket: aiohttp.ClientWebSocketResponse, key: PeerKey) -> None:
    if websocket.protocol is None:
        raise RelayRefusedError("the server supports no known version of the relay protocol")
    frame = await read_frame(websocket)
    if frame[0] != FrameType.DENIED:
        challenge = frames.body_of(frame, FrameType.CHALLENGE, frames.CHALLENGE_BYTES)
        await websocket.send_bytes(frames.client_auth(key, challenge))
        frame = await read_frame(websocket)
    if frame[0] == FrameType.DENIED:
        raise RelayRefusedError(f"the relay denied access: {frames.denial_reason(frame)}")
    frames.body_of(frame, FrameType.CONFIRMED, 0)


class _Resolver(AbstractResolver):
    """Resolves each host name in a dedicated thread, which is abandoned if the caller is cancelled.

    aiohttp's default resolver uses the event loop's thread pool. If a name server does not answer,
    the lookups would occupy that pool. They would also delay the exit of the process, which waits
    for the pool's threads.
    """

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        entries = await run_abandonable(
            lambda: socket.getaddrinfo(host, port, family, socket.SOCK_STREAM),
            undo=lambda _: None,
            name="relay-resolver",
        )
        return [
            ResolveResult(
                hostname=host,
                host=str(address[0]),
                port=port,
                family=address_family,
                proto=protocol,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for address_family, _, protocol, _, address in entries
        ]

    async def close(self) -> None:
        pass
