"""Provides a grpc server's TLS certificate, which can be replaced while the server runs."""

from __future__ import annotations

from collections.abc import Callable
from threading import Lock
from typing import Any

import grpc


class ShownCertificate:
    """Holds the certificate most recently passed to `show`."""

    def __init__(self) -> None:
        self._shown: Any = None

    def show(self, key: bytes, certificate: bytes, ca: bytes | None = None) -> None:
        """Present this certificate (PEM) on future connections.

        :param ca: the CA that must have signed client certificates, if they are required.
        """
        self._shown = grpc.ssl_server_certificate_configuration(
            [(key, certificate)], root_certificates=ca
        )

    def credentials(
        self, *, callers_too: bool = False, asked: Callable[[], None] = lambda: None
    ) -> Any:
        """Return the server credentials for one listener.

        :param callers_too: require client certificates.
        :param asked: called at the start of each connection, on a grpc thread.
        """
        given, lock = self._shown, Lock()

        def newer() -> Any:
            # Return None if grpc already has the current certificate. Each time grpc gets a
            # certificate it frees the previous one, which another connection may be about to use.
            # Many concurrent connections then crash grpc.
            nonlocal given
            asked()
            with lock:
                if given is self._shown:
                    return None
                given = self._shown
                return given

        return grpc.dynamic_ssl_server_credentials(
            given, newer, require_client_authentication=callers_too
        )
