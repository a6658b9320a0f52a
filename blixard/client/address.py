"""Where and as whom to call: addresses, credentials, and the variables that give them."""

from __future__ import annotations

import ssl
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypedDict, cast

from blixard.client.grammar import DEFAULT_ENDPOINT, Address, AddressError, read_all
from blixard.model.errors import BlixardError, invalid

__all__ = [
    "DEFAULT_ENDPOINT",
    "ENVIRONMENT",
    "Address",
    "Arguments",
    "Credentials",
    "from_environment",
    "parse",
    "parse_all",
    "read_ca",
    "tls_context",
]

CA_BYTES_MAX = 16 << 20
ENVIRONMENT = {
    "endpoint": "BLIXARD_ENDPOINT",
    "token": "BLIXARD_TOKEN",
    "ca_file": "BLIXARD_CA_FILE",
    "caller": "BLIXARD_CALLER",
    "cert_file": "BLIXARD_CERT_FILE",
}
"""A client's arguments, and the environment variables that give them."""


def parse_all(endpoint: str | Sequence[str]) -> tuple[Address, ...]:
    """The endpoints that a text, or several, name, in order of preference.

    :raises BlixardError: INVALID_ARGUMENT, field ``endpoint``, saying which part is wrong.
    """
    try:
        return read_all(endpoint if isinstance(endpoint, str) else ",".join(endpoint))
    except AddressError as error:
        raise invalid("endpoint", str(error)) from None  # the cause may hold a password


def parse(text: str) -> Address:
    """The one endpoint that a text names. :raises BlixardError: as `parse_all`."""
    first, *more = parse_all(text)
    if more:
        raise invalid("endpoint", f"one is wanted here, not {1 + len(more)}")
    return first


@dataclass(frozen=True, kw_only=True)
class Credentials:
    """What a TLS endpoint needs: a token, and the cluster's CA certificate (PEM file).

    `cert_file` (PEM: key and certificate) stands in for the token over HTTPS and QUIC.
    `caller` is no credential: the name that the caller gives itself for the audit log.
    """

    token: str = ""
    ca_file: str = ""
    caller: str = ""
    cert_file: str = ""

    def __repr__(self) -> str:
        return f"Credentials(token={'set' if self.token else 'none'}, ca_file={self.ca_file!r})"


class Arguments(TypedDict, total=False):
    """A client's arguments that say where and as whom to call."""

    endpoint: str
    token: str
    ca_file: str
    caller: str
    cert_file: str


def from_environment(environ: Mapping[str, str]) -> Arguments:
    """The client's arguments that the ``BLIXARD_*`` variables give; empty ones are left out."""
    found = {name: environ[key] for name, key in ENVIRONMENT.items() if environ.get(key)}
    return cast("Arguments", found)


def tls_context(credentials: Credentials) -> ssl.SSLContext:
    """A TLS 1.3 client context that trusts the cluster's CA, or the system's without one.

    :raises BlixardError: INVALID_ARGUMENT where the CA file cannot be read or holds none.
    """
    try:
        if credentials.ca_file and Path(credentials.ca_file).stat().st_size > CA_BYTES_MAX:
            raise invalid("ca_file", f"{credentials.ca_file}: too large for certificates")
        context = ssl.create_default_context(cafile=credentials.ca_file or None)
    except (OSError, ssl.SSLError) as error:
        raise _no_ca(credentials.ca_file, error) from error
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    if credentials.cert_file:
        try:
            context.load_cert_chain(credentials.cert_file)
        except (OSError, ssl.SSLError) as error:
            said = error.strerror or error
            raise invalid("cert_file", f"{credentials.cert_file}: {said}") from error
    return context


def read_ca(credentials: Credentials) -> bytes:
    """The CA certificate in PEM, for wires with a TLS of their own.

    :raises BlixardError: INVALID_ARGUMENT where there is none that can be used.
    """
    if not credentials.ca_file:
        raise invalid("ca_file", "this address wants the cluster's CA certificate")
    tls_context(credentials)
    return Path(credentials.ca_file).read_bytes()


def _no_ca(path: str, error: OSError) -> BlixardError:
    return invalid("ca_file", f"{path}: {error.strerror or error}")
