"""Builds the TLS configuration of QUIC connections, and verifies client certificates."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.packet import QuicProtocolVersion
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509.verification import PolicyBuilder, Store, VerificationError

from blixard.security.pki import NodeCredentials
from blixard.transport.quic.engine.settings import Settings
from blixard.transport.quic.engine.stateless_reset import ResetTokens


class TlsIdentity:
    """A node's certificate and its cluster's CA, ready for handshakes."""

    def __init__(self, credentials: NodeCredentials) -> None:
        self._certificate = x509.load_pem_x509_certificate(credentials.cert_pem)
        self._key = load_pem_private_key(credentials.key_pem, password=None)
        self.tokens = ResetTokens(credentials.key_pem)
        self._ca_pem = credentials.ca_cert_pem
        self._trusted = Store(x509.load_pem_x509_certificates(credentials.ca_cert_pem))

    def certificate_error(self, certificate: x509.Certificate) -> str:
        """Return why a client certificate is refused, or '' if it is valid under the cluster CA.

        aioquic verifies server certificates, but not client certificates.
        """
        now = datetime.now(UTC)
        verifier = PolicyBuilder().store(self._trusted).time(now).build_client_verifier()
        if now >= certificate.not_valid_after_utc:  # the verifier has a resolution of one second
            return (
                f"its certificate has expired ({certificate.not_valid_after_utc:%Y-%m-%d %H:%M}Z)"
            )
        try:
            verifier.verify(certificate, [])
        except VerificationError as error:
            return f"its certificate was not issued by this cluster's CA: {error}"
        return ""

    def client_configuration(
        self, settings: Settings, *, alpn: str, server_name: str
    ) -> QuicConfiguration:
        """Return the configuration for connecting to `server_name`."""
        configuration = self._configuration(settings, [alpn], is_client=True)
        configuration.server_name = server_name
        configuration.cadata = self._ca_pem
        return configuration

    def server_configuration(
        self, settings: Settings, *, alpns: Sequence[str]
    ) -> QuicConfiguration:
        """Return the configuration for incoming connections."""
        return self._configuration(settings, list(alpns), is_client=False)

    def _configuration(
        self, settings: Settings, alpns: list[str], *, is_client: bool
    ) -> QuicConfiguration:
        return QuicConfiguration(
            is_client=is_client,
            alpn_protocols=alpns,
            certificate=self._certificate,
            private_key=self._key,
            congestion_control_algorithm=settings.congestion,
            idle_timeout=settings.idle_seconds,
            max_data=settings.connection_window,
            max_stream_data=settings.stream_window,
            supported_versions=[QuicProtocolVersion.VERSION_1],
        )
