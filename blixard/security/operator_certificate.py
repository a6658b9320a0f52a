"""Loads the certificate that an operator supplies so that browsers trust the HTTPS listener."""

from __future__ import annotations

import ssl
from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from blixard.model.errors import BlixardError, Code, Reason
from blixard.security.tls import load_pems

CERTIFICATE_SETTING, KEY_SETTING = "tls.certificate_file", "tls.key_file"

_FILE_BYTES_MAX = 1 << 20


@dataclass(frozen=True, kw_only=True)
class OperatorCertificate:
    """A certificate chain and its key, in PEM. `names` are DNS names, possibly with wildcards."""

    chain_pem: bytes
    key_pem: bytes = field(repr=False)
    names: tuple[str, ...]
    not_after: datetime


@dataclass(frozen=True, kw_only=True)
class CertificateStatus:
    """When the certificate in use expires (0 without one), and why its files failed to load."""

    expires_at_ms: int = 0
    error: str = ""


def load(certificate_file: str, key_file: str) -> OperatorCertificate:
    """Read and check the two files. Blocking.

    :raises BlixardError: FAILED_PRECONDITION, naming the setting and the problem.
    """
    certificate_source = f"{CERTIFICATE_SETTING} {certificate_file}"
    key_source = f"{KEY_SETTING} {key_file}"
    chain_pem, key_pem = _read(certificate_file, certificate_source), _read(key_file, key_source)
    try:
        leaf = x509.load_pem_x509_certificates(chain_pem)[0]
    except ValueError as error:
        raise _error(f"{certificate_source} contains no PEM certificate") from error
    try:
        key = load_pem_private_key(key_pem, password=None)
    except TypeError as error:
        raise _error(f"{key_source} is encrypted: store the key without a passphrase") from error
    except (ValueError, UnsupportedAlgorithm) as error:
        raise _error(f"{key_source} contains no usable PEM private key") from error
    if key.public_key() != leaf.public_key():
        raise _error(
            f"{key_source} is not the key of the first certificate in {certificate_source}: the "
            "server's certificate must come first, followed by the intermediate certificates"
        )
    if not (names := dns_names(leaf)):
        raise _error(
            f"{certificate_source} has no DNS name among its subject alternative names. The "
            "daemon selects the certificate by the DNS name that a client requests (TLS SNI), so "
            "an IP address is not sufficient"
        )
    try:
        load_pems(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), chain_pem, key_pem)
    except ssl.SSLError as error:  # such as a key that is too short
        raise _error(f"OpenSSL rejects {certificate_source}: {error.reason}") from error
    return OperatorCertificate(
        chain_pem=chain_pem, key_pem=key_pem, names=names, not_after=leaf.not_valid_after_utc
    )


def file_versions(*paths: str) -> tuple[tuple[int, int] | None, ...]:
    """Return values that change when a file, or the target of its symlink, changes. Blocking."""
    versions: list[tuple[int, int] | None] = []
    for path in paths:
        try:
            status = Path(path).stat()
            versions.append((status.st_ino, status.st_ctime_ns))
        except OSError:
            versions.append(None)
    return tuple(versions)


def dns_names(certificate: x509.Certificate) -> tuple[str, ...]:
    """Return a certificate's DNS names, in lower case."""
    try:
        alternatives = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except (x509.ExtensionNotFound, ValueError):
        return ()
    return tuple(name.lower() for name in alternatives.value.get_values_for_type(x509.DNSName))


def covers(names: Collection[str], server_name: str) -> bool:
    """Return whether a certificate's names include a server name. A wildcard matches one label."""
    name = server_name.lower().rstrip(".")
    return name in names or f"*.{name.partition('.')[2]}" in names


def _read(path: str, source: str) -> bytes:
    try:
        with Path(path).open("rb") as file:
            return file.read(_FILE_BYTES_MAX) + b"\n"
    except OSError as error:
        raise _error(f"{source} cannot be read: {error.strerror}") from error


def _error(message: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.BAD_CERTIFICATE)
