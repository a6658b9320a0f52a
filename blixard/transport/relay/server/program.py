"""Runs a relay from its configuration, and applies changes to its certificate and access files."""

from __future__ import annotations

import asyncio
import ssl
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import structlog

from blixard.model.errors import BlixardError
from blixard.model.transport import RELAY_CERTIFICATE_WARNING_DAYS
from blixard.transport.relay.discovery.server import DiscoveryServer
from blixard.transport.relay.server.config import config_error, load_config
from blixard.transport.relay.server.files import read_access, read_certificate
from blixard.transport.relay.server.listener import RelayServer

RELOAD_SECONDS = 2.0
"""The files are polled, because inotify misses a change of the file behind a symbolic link."""

_log = structlog.get_logger(__name__)


class RelayProgram:
    """A relay with validated files. The constructor blocks, and opens no socket.

    :raises BlixardError: FAILED_PRECONDITION if a file is missing or invalid, or if the
        configuration does not say which clients to admit.
    """

    def __init__(self, config_file: Path) -> None:
        self.config = load_config(config_file)
        self._access = read_access(self.config)
        if not (self._access.peer_ids or self._access.tokens):
            raise config_error(
                config_file,
                "a relay is never open to everyone. Set tokens_file or peers_file to a file that "
                "lists at least one token or peer ID",
            )
        self._certificate = read_certificate(self.config)
        self._discovery: DiscoveryServer | None = None
        self._problems: list[str] = []
        self._expiry_message = ""

    def check_expiry(self, now: datetime) -> str:
        """Return a warning if the certificate expires soon, and otherwise ''.

        :raises BlixardError: FAILED_PRECONDITION if the certificate has expired.
        """
        file, not_after = self.config.cert_file, self._certificate.not_after
        date = f"{not_after:%Y-%m-%d %H:%M} UTC"
        remedy = "Renew it with its issuer: 'blixard relay init' or your CA"
        if not_after < now:
            raise config_error(file, f"the certificate expired on {date}. {remedy}")
        if not_after < now + timedelta(days=RELAY_CERTIFICATE_WARNING_DAYS):
            return f"{file}: the certificate expires on {date}. {remedy}"
        return ""

    async def run(self, stop: asyncio.Event) -> None:
        """Serve until `stop` is set.

        :raises BlixardError: FAILED_PRECONDITION if a port cannot be bound.
        """
        config = self.config
        server = RelayServer(self._access, config.limits)
        server.metrics.files_valid.set_function(lambda: not self._problems)
        context = self._certificate.https
        context.sni_callback = self._select_certificate
        try:
            await server.listen(config.address, config.port, context)
            if config.discovery_port:
                self._discovery = DiscoveryServer(
                    config.address,
                    config.discovery_port,
                    self._certificate.quic,
                    server.metrics.discoveries.inc,
                )
            self._report_certificate(server)
            _log.info(
                "the relay is listening",
                address=config.address,
                port=config.port,
                discovery_port=config.discovery_port,
            )
            while not await _is_set_within(stop, RELOAD_SECONDS):
                await self._reload(server)
                self._log_expiry()
        finally:
            if self._discovery is not None:
                self._discovery.close()
            await server.close()

    def _select_certificate(self, connection: ssl.SSLSocket | ssl.SSLObject, *_: object) -> None:
        # OpenSSL calls this in every handshake, even if the client names no server.
        connection.context = self._certificate.https

    async def _reload(self, server: RelayServer) -> None:
        """Reload the certificate and the access files independently of each other.

        An invalid certificate must not delay the revocation of a token.
        """
        problems = []
        try:
            access = await asyncio.to_thread(read_access, self.config)
            if access != self._access:
                self._access = access
                server.set_access(access)
                _log.info("reloaded the access files")
        except BlixardError as error:
            problems.append(error.message)
        try:
            certificate = await asyncio.to_thread(read_certificate, self.config, self._certificate)
            if certificate is not self._certificate:
                self._certificate = certificate
                if self._discovery is not None:
                    self._discovery.configuration = certificate.quic
                self._report_certificate(server)
        except BlixardError as error:
            problems.append(error.message)
        for problem in problems:
            if problem not in self._problems:
                _log.error("cannot reload a file, so its previous content applies", why=problem)
        self._problems = problems

    def _report_certificate(self, server: RelayServer) -> None:
        not_after = self._certificate.not_after
        server.metrics.certificate_expiry.set(not_after.timestamp())
        _log.info("loaded the certificate", not_after=not_after.isoformat())
        self._log_expiry()

    def _log_expiry(self) -> None:
        """Log once that the certificate expires soon, and once that it has expired."""
        try:
            message = self.check_expiry(datetime.now(UTC))
            log, event = _log.warning, "the certificate expires soon"
        except BlixardError as error:
            message = error.message
            log, event = _log.error, "the certificate has expired"
        if message and message != self._expiry_message:
            log(event, why=message)
        self._expiry_message = message


async def _is_set_within(event: asyncio.Event, seconds: float) -> bool:
    with suppress(TimeoutError):
        await asyncio.wait_for(event.wait(), seconds)
    return event.is_set()
