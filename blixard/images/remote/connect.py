"""Makes a single HTTP request, connecting only to addresses that were checked beforehand."""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from http import HTTPStatus
from ipaddress import ip_address

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from blixard import __version__
from blixard.images.remote.addresses import Network
from blixard.images.remote.resolving import (
    DownloadInterruptedError,
    Resolver,
    addresses_bypassing_proxy,
    permitted_addresses,
)
from blixard.images.remote.urls import redact_url
from blixard.model.errors import BlixardError, Code
from blixard.security.http_proxy import NO_PROXY, HttpProxy
from blixard.security.tls import foreign_server_context


class Connector:
    """Makes HTTP requests to permitted addresses.

    :param allowed: the networks permitted in addition to public addresses.
    :param connect_seconds: the timeout for connecting and for the handshake.
    :param idle_seconds: the timeout for a server that sends nothing.
    :param tls: the context that verifies certificates, or True to use the system's CAs.
    :param proxy: the proxy for public servers.
    """

    def __init__(
        self,
        *,
        allowed: tuple[Network, ...],
        resolve: Resolver,
        connect_seconds: float,
        idle_seconds: float,
        tls: ssl.SSLContext | bool,
        proxy: HttpProxy = NO_PROXY,
    ) -> None:
        self._proxy = proxy
        self._allowed = allowed
        self._resolve = resolve
        self._timeout = aiohttp.ClientTimeout(
            total=None, connect=connect_seconds, sock_read=idle_seconds
        )
        self._connect_seconds = connect_seconds
        self._tls = tls

    @asynccontextmanager
    async def get(
        self, url: URL, headers: Mapping[str, str]
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a GET and yield the response with its body unread. The connection is closed on exit.

        Requests share no cookies, DNS cache or connections. Proxy settings and credentials in the
        environment are ignored.

        :raises DownloadInterruptedError: if the connection breaks, also while the body is being
            read.
        :raises BlixardError: PERMISSION_DENIED for a forbidden address; FAILED_PRECONDITION if the
            host does not exist or its certificate is not accepted.
        """
        addresses = await self._direct_addresses(url)
        proxy = None if addresses else await self._proxy.url_for(url.raw_host or "")
        if self._tls is True and url.scheme == "https":
            self._tls = await asyncio.to_thread(foreign_server_context)
        pinned = _PinnedResolver(addresses) if addresses else None
        connector = aiohttp.TCPConnector(
            resolver=pinned, use_dns_cache=False, force_close=True, ssl=self._tls
        )
        try:
            async with (
                aiohttp.ClientSession(
                    connector=connector,
                    cookie_jar=aiohttp.DummyCookieJar(),
                    timeout=self._timeout,
                    auto_decompress=False,
                    trust_env=False,
                    requote_redirect_url=False,
                ) as session,
                session.get(
                    url,
                    headers={"User-Agent": f"blixardd/{__version__}", **headers},
                    allow_redirects=False,
                    proxy=proxy,
                ) as reply,
            ):
                yield reply
        except aiohttp.ClientConnectorCertificateError as error:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the certificate of {redact_url(url.origin())} is not accepted: "
                f"{error.certificate_error}",
                field="url",
            ) from error
        except aiohttp.ClientHttpProxyError as error:
            message = f"the proxy (images.proxy) responded with status {error.status}"
            if error.status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
                message += ": check images.proxy_user and images.proxy_password_file"
            if error.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
                raise DownloadInterruptedError(message) from error
            raise BlixardError(
                Code.FAILED_PRECONDITION, f"{redact_url(url.origin())}: {message}", field="url"
            ) from error
        except aiohttp.InvalidURL as error:  # a numeric host that getaddrinfo accepts as an address
            raise BlixardError(
                Code.INVALID_ARGUMENT,
                f"{redact_url(url.origin())} has no valid host name",
                field="url",
            ) from error
        except TimeoutError as error:
            raise DownloadInterruptedError("the server stopped responding") from error
        except (aiohttp.ClientError, OSError) as error:
            route = "" if addresses else " (through images.proxy)"
            raise DownloadInterruptedError(_describe_error(error) + route) from error

    async def _direct_addresses(self, url: URL) -> list[str]:
        """Return the addresses to connect to, or an empty list to use the proxy."""
        host, port = url.raw_host, url.port
        assert host is not None and port is not None
        find = addresses_bypassing_proxy if self._proxy.url else permitted_addresses
        return await find(
            host,
            port,
            allowed=self._allowed,
            resolve=self._resolve,
            timeout_seconds=self._connect_seconds,
        )


class _PinnedResolver(AbstractResolver):
    """A resolver that returns only the checked addresses, which prevents DNS rebinding."""

    def __init__(self, addresses: list[str]) -> None:
        self._addresses = addresses

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ip_address(address).version == 6 else socket.AF_INET,
                proto=socket.IPPROTO_TCP,
                flags=socket.AI_NUMERICHOST,
            )
            for address in self._addresses
        ]

    async def close(self) -> None:
        """Do nothing, because the resolver holds no resources."""


def _describe_error(error: Exception) -> str:
    """Describe a failure without the exception's text, which may quote what the server sent."""
    if isinstance(error, aiohttp.ClientConnectorSSLError):
        return "connection failed: the TLS handshake was rejected"
    if isinstance(error, aiohttp.ClientConnectorError):
        number = error.os_error.errno
        return f"connection failed: {os.strerror(number) if number else 'the host did not respond'}"
    if isinstance(error, aiohttp.ClientPayloadError):
        return "the connection closed before the end of the file"
    if isinstance(error, aiohttp.ServerDisconnectedError):
        return "the server closed the connection"
    return "the connection broke, or the response was not HTTP"
