"""Parses endpoints, and reads credentials from arguments, files and environment variables."""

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
"""Maps each client argument to the environment variable that provides it."""


def parse_all(endpoint: str | Sequence[str]) -> tuple[Address, ...]:
    """Parse a comma-separated string, or a sequence, into endpoints in order of preference.

    :raises BlixardError: INVALID_ARGUMENT for field ``endpoint``, naming the invalid part.
    """
    try:
        return read_all(endpoint if isinstance(endpoint, str) else ",".join(endpoint))
    except AddressError as error:
        # Drop the exception chain, because an earlier exception may contain a password.
        raise invalid("endpoint", str(error)) from None


def parse(text: str) -> Address:
    """Parse exactly one endpoint.

    :raises BlixardError: INVALID_ARGUMENT for field ``endpoint``.
    """
    first, *more = parse_all(text)
    if more:
        raise invalid("endpoint", f"expected one endpoint, got {1 + len(more)}")
    return first


@dataclass(frozen=True, kw_only=True)
class Credentials:
    """The credentials for an endpoint: an API token and the cluster's CA certificate (PEM).

    `cert_file` holds a key and a certificate (PEM). Over HTTPS and QUIC, that client certificate
    can replace the token. `caller` is not a credential: it is the name that the client declares for
    the audit log.
    """

    token: str = ""
    ca_file: str = ""
    caller: str = ""
    cert_file: str = ""

    def __repr__(self) -> str:
        return f"Credentials(token={'set' if self.token else 'none'}, ca_file={self.ca_file!r})"


class Arguments(TypedDict, total=False):
    """The client arguments that specify the endpoint and the credentials."""

    endpoint: str
    token: str
    ca_file: str
    caller: str
    cert_file: str


def from_environment(environ: Mapping[str, str]) -> Arguments:
    """Return the client arguments from the ``BLIXARD_*`` variables, omitting empty variables."""
    arguments = {name: environ[key] for name, key in ENVIRONMENT.items() if environ.get(key)}
    return cast("Arguments", arguments)


def tls_context(credentials: Credentials) -> ssl.SSLContext:
    """Return a TLS 1.3 client context that trusts the cluster's CA or, by default, the system's.

    :raises BlixardError: INVALID_ARGUMENT if the CA file or the certificate file is unusable.
    """
    try:
        if credentials.ca_file and Path(credentials.ca_file).stat().st_size > CA_BYTES_MAX:
            raise invalid("ca_file", f"{credentials.ca_file}: too large for a certificate file")
        context = ssl.create_default_context(cafile=credentials.ca_file or None)
    except (OSError, ssl.SSLError) as error:
        raise _ca_file_error(credentials.ca_file, error) from error
    # An operator's certificate or a proxy may have a CA that Python 3.13 considers malformed.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    if credentials.cert_file:
        try:
            context.load_cert_chain(credentials.cert_file)
        except (OSError, ssl.SSLError) as error:
            reason = error.strerror or error
            raise invalid("cert_file", f"{credentials.cert_file}: {reason}") from error
    return context


def read_ca(credentials: Credentials) -> bytes:
    """Return the CA certificate (PEM), for transports that set up TLS themselves.

    :raises BlixardError: INVALID_ARGUMENT if there is no usable CA certificate.
    """
    if not credentials.ca_file:
        raise invalid("ca_file", "this address requires the cluster's CA certificate")
    tls_context(credentials)
    return Path(credentials.ca_file).read_bytes()


def _ca_file_error(path: str, error: OSError) -> BlixardError:
    return invalid("ca_file", f"{path}: {error.strerror or error}")
