"""Selects the certificate of each HTTPS connection, and whether to ask for a client certificate."""

from __future__ import annotations

import asyncio
import ssl
from functools import partial

import structlog
from cryptography import x509

from blixard.aiokit.blocking import in_thread
from blixard.config.settings import Tls
from blixard.model.errors import BlixardError
from blixard.security import operator_certificate
from blixard.security.operator_certificate import (
    CertificateStatus,
    OperatorCertificate,
    covers,
    dns_names,
)
from blixard.security.pki import NodeCredentials, client_verifying_context, server_ssl_context
from blixard.security.tls import load_pems
from blixard.transport.client_hello import is_from_browser

RELOAD_SECONDS = 5.0

_log = structlog.get_logger(__name__)


class HttpsContexts:
    """The TLS contexts of the HTTPS listener.

    The node has a certificate from the cluster's CA, and the operator may configure a second
    certificate for browsers. The operator's certificate is presented if the client requests a name
    (SNI) that this certificate covers. If the node's own certificate has that name too, only
    browsers get the operator's certificate. Other clients may trust only the cluster's CA, so they
    still get the node's certificate.
    """

    def __init__(self, settings: Tls, credentials: NodeCredentials) -> None:
        self._settings = settings
        self._credentials = credentials
        self._node_names = _names_of(credentials)
        self._for_programs = server_ssl_context(credentials)
        self._for_browsers = server_ssl_context(credentials)
        if not settings.ask_browsers_for_certificate:
            self._for_browsers.verify_mode = ssl.CERT_NONE
        self._operator: tuple[OperatorCertificate, ssl.SSLContext] | None = None
        self._problem = ""
        if settings.certificate_file:
            self._for_programs.sni_callback = partial(self._select_certificate, is_browser=False)
            self._for_browsers.sni_callback = partial(self._select_certificate, is_browser=True)

    def select(self, client_hello: bytes) -> ssl.SSLContext:
        """Return the context for a connection, given its first bytes."""
        return self._for_browsers if is_from_browser(client_hello) else self._for_programs

    def browser_certificate(self) -> CertificateStatus:
        """Return the status of the operator's certificate."""
        expires_at = self._operator[0].not_after.timestamp() if self._operator else 0
        return CertificateStatus(expires_at_ms=int(expires_at * 1000), error=self._problem)

    def update_credentials(self, credentials: NodeCredentials) -> None:
        """Present the node's renewed certificate on new connections."""
        self._credentials, self._node_names = credentials, _names_of(credentials)
        for context in (self._for_programs, self._for_browsers):
            context.load_cert_chain(credentials.node_file)

    async def reload(self) -> None:
        """Load the operator's certificate if it has changed.

        A broken file is logged, and the previous certificate stays in use. A broken file does not
        prevent startup either, because the node's VMs must not depend on a certificate for
        browsers.
        """
        settings = self._settings
        try:
            loaded = await in_thread(
                partial(operator_certificate.load, settings.certificate_file, settings.key_file)
            )
        except BlixardError as error:
            if error.message != self._problem:
                _log.error("cannot use the certificate for browsers", error=error.message)
            self._problem = error.message
            return
        self._problem = ""
        if self._operator is None or self._operator[0] != loaded:
            self._operator = (loaded, await in_thread(partial(self._context_with, loaded)))
            _log.info(
                "loaded the certificate for browsers",
                names=",".join(loaded.names),
                expires=loaded.not_after.isoformat(),
            )

    async def reload_periodically(self) -> None:
        """Load the operator's certificate again whenever one of its files changes."""
        paths, seen = (self._settings.certificate_file, self._settings.key_file), None
        while True:
            await asyncio.sleep(RELOAD_SECONDS)
            # Parsing an RSA key takes up to a second, so reload only if a file's inode or ctime has
            # changed.
            versions = await in_thread(partial(operator_certificate.file_versions, *paths))
            if versions != seen:
                seen = versions
                await self.reload()

    def _context_with(self, certificate: OperatorCertificate) -> ssl.SSLContext:
        context = client_verifying_context(self._credentials)
        load_pems(context, certificate.chain_pem, certificate.key_pem)
        return context

    def _select_certificate(
        self,
        connection: ssl.SSLObject | ssl.SSLSocket,
        server_name: str | None,
        _context: ssl.SSLContext,
        *,
        is_browser: bool,
    ) -> None:
        if self._operator is None or server_name is None:
            return
        certificate, context = self._operator
        if covers(certificate.names, server_name) and (
            is_browser or not covers(self._node_names, server_name)
        ):
            # Changing the context replaces the server's certificate, but does not change whether a
            # client certificate is requested.
            connection.context = context


def _names_of(credentials: NodeCredentials) -> tuple[str, ...]:
    return dns_names(x509.load_pem_x509_certificate(credentials.cert_pem))
