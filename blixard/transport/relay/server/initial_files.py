"""Creates the files of a relay that has no certificate from a public CA. Blocking."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from blixard.security import certificates, keyfiles
from blixard.security.certificates import PrivateKey
from blixard.transport.relay.server.config import config_error

CONFIG_FILE = "relay.toml"
CA_FILE = "ca.pem"
TOKENS_FILE = "tokens"

_CA_KEY_FILE = "ca.key"
_CERT_FILE = "cert.pem"
_KEY_FILE = "key.pem"
_METRICS_TOKENS_FILE = "metrics-tokens"
_RENEWAL = timedelta(days=30)
_CONFIG = f"""\
# The settings are described in docs/guides/nat.md. Paths are relative to this file.
port = {{port}}
tokens_file = "{TOKENS_FILE}"
metrics_tokens_file = "{_METRICS_TOKENS_FILE}"
"""
# The relay reads its files as a member of the directory's group. The relay never needs the CA's
# key, so only the owner can read that key.
_OWNER, _GROUP, _EVERYONE = 0o600, 0o640, 0o644


def create_missing(directory: Path, names: Sequence[str], port: int, now: datetime) -> list[str]:
    """Create a private CA, a certificate, tokens and a configuration. Return the written files.

    Existing files are kept, except for the relay's certificate and key. These two files are
    replaced if the certificate does not list exactly `names` or expires within 30 days, or if the
    key is missing or does not match. Only a certificate from the private CA is ever replaced.

    :param names: the DNS names and IP addresses at which clients reach the relay.
    :raises BlixardError: INVALID_ARGUMENT for an invalid name; FAILED_PRECONDITION if the
        directory cannot be written or holds a certificate that must not be replaced.
    """
    alternative_names = certificates.alternative_names(names)
    try:
        directory.mkdir(mode=0o750, parents=True, exist_ok=True)
        files = _certificate_files(directory, alternative_names, now)
        for name, text, mode in (
            (TOKENS_FILE, f"{secrets.token_hex(32)}\n", _GROUP),
            (_METRICS_TOKENS_FILE, f"{secrets.token_hex(32)}\n", _GROUP),
            (CONFIG_FILE, _CONFIG.format(port=port), _EVERYONE),
        ):
            if not (directory / name).exists():
                files[name] = (text.encode(), mode)
        for name, (content, mode) in files.items():
            keyfiles.write(directory / name, content)
            (directory / name).chmod(mode)
    except OSError as error:
        raise config_error(error.filename or directory, error.strerror) from error
    except (ValueError, TypeError) as error:
        raise config_error(directory, f"a certificate or a key is damaged: {error}") from error
    return list(files)


def _certificate_files(
    directory: Path, names: list[x509.GeneralName], now: datetime
) -> dict[str, tuple[bytes, int]]:
    """Return the content and mode of each certificate and key that must be written."""
    files: dict[str, tuple[bytes, int]] = {}
    ca, current = (_load_certificate(directory / name) for name in (CA_FILE, _CERT_FILE))
    if current is not None and (ca is None or not certificates.is_signed_by(current, ca)):
        raise config_error(
            directory / _CERT_FILE,
            "'blixard relay init' did not issue this certificate. Move it away to get a new one",
        )
    if ca is not None and ca.not_valid_after_utc < now + _RENEWAL:
        raise config_error(
            directory / CA_FILE,
            f"the CA expires on {ca.not_valid_after_utc:%Y-%m-%d}. Delete {CA_FILE} and "
            f"{_CERT_FILE}, run this command again, and copy the new {CA_FILE} to the nodes",
        )
    if current is not None and (directory / _KEY_FILE).exists():
        certified = current.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        has_key = certificates.matches_key(current, _load_key(directory / _KEY_FILE))
        if has_key and list(certified) == names and current.not_valid_after_utc >= now + _RENEWAL:
            return files
    if ca is None:
        ca_key = certificates.new_key()
        ca = certificates.new_ca(ca_key, cluster_id=f"relay-{secrets.token_hex(8)}", now=now)
        files[_CA_KEY_FILE] = (certificates.key_pem(ca_key), _OWNER)
        files[CA_FILE] = (certificates.certificate_pem(ca), _EVERYONE)
    else:
        ca_key = _load_key(directory / _CA_KEY_FILE)
    key = certificates.new_key()
    certificate = certificates.new_relay_certificate(key.public_key(), ca, ca_key, names=names)
    files[_KEY_FILE] = (certificates.key_pem(key), _GROUP)
    files[_CERT_FILE] = (certificates.certificate_pem(certificate), _EVERYONE)
    return files


def _load_certificate(path: Path) -> x509.Certificate | None:
    return x509.load_pem_x509_certificate(path.read_bytes()) if path.exists() else None


def _load_key(path: Path) -> PrivateKey:
    key = load_pem_private_key(path.read_bytes(), password=None)
    if not isinstance(key, PrivateKey):
        raise TypeError(f"{path.name} is not an elliptic curve key")
    return key
