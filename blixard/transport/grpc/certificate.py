"""Provides a grpc server's TLS certificate, which can be replaced while the server runs."""

from __future__ import annotations

from collections.abc import Callable
from threading import Lock
from typing import Any

import grpc


class ServerCertificate:
    """Holds the certificate most recently passed to `replace`."""

    def __init__(self) -> None:
        self._current: Any = None

    def replace(self, key: bytes, certificate: bytes, ca: bytes | None = None) -> None:
        """Present this certificate (PEM) on future connections.

        :param ca: the CA that must have signed client certificates, if they are required.
        """
        self._current = grpc.ssl_server_certificate_configuration(
            [(key, certificate)], root_certificates=ca
        )

    def credentials(
        self, *, require_client_auth: bool = False, on_handshake: Callable[[], None] = lambda: None
    ) -> Any:
        """Return the server credentials for one listener.

        :param require_client_auth: require client certificates.
        :param on_handshake: called at the start of each connection, on a grpc thread.
        """
        given, lock = self._current, Lock()

        def fetch_if_changed() -> Any:
            # Return None if grpc already has the current certificate. Whenever grpc receives a
            # certificate, it frees the previous certificate, even if another connection is about to
            # use the previous certificate. Returning the certificate every time would crash grpc
            # when many clients connect at once.
            nonlocal given
            on_handshake()
            with lock:
                if given is self._current:
                    return None
                given = self._current
                return given

        return grpc.dynamic_ssl_server_credentials(
            given, fetch_if_changed, require_client_authentication=require_client_auth
        )
