"""Checks and installs the saved keys of a cluster for ``blixardd --restore --keys``. Blocking."""

from __future__ import annotations

import tempfile
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509

from blixard.model.errors import BlixardError, invalid
from blixard.security import authority, keyfiles, secretbox
from blixard.security.peer_id import reserve_current_key
from blixard.state.cluster import ClusterState

_CLUSTER_FILES = (authority.CERTIFICATE, authority.KEY, secretbox.KEY_FILE)
"""The other files in a pki directory identify one host, and are not restored."""


def read_saved_keys(directory: Path, state: ClusterState) -> dict[str, bytes]:
    """Return the content of the cluster's key files, by name.

    :raises BlixardError: INVALID_ARGUMENT if a file is missing, or is not of this state's cluster.
    """
    remedy = "give a copy of the pki directory of one of this cluster's voters"
    try:
        files = {name: (directory / name).read_bytes() for name in _CLUSTER_FILES}
    except OSError as error:
        why = f"cannot read {error.filename}: {error.strerror}: {remedy}"
        raise invalid("--keys", why) from error
    # Check a private copy, because the loaders refuse the file modes that a backup medium can have.
    with tempfile.TemporaryDirectory() as temporary:
        keyfiles.create_directory(copy := Path(temporary, "pki"), files)
        try:
            authority.load(copy, cluster_id=state.cluster_id, now=datetime.now(UTC))
            secretbox.open_box(copy, required_key_ids=state.secret_keys())
        except BlixardError as error:
            # The loaders' own remedies, after the semicolon, are meant for a running node.
            cause = error.message.replace(str(copy), str(directory)).partition(";")[0]
            raise invalid("--keys", f"{cause}: {remedy}") from error
    return files


def saved_ca_warning(files: dict[str, bytes], state: ClusterState) -> str:
    """Return the warning that the keys may be from before a replacement of the CA.

    The state names a CA only in the records of client certificates, so it cannot always tell.
    """
    certificate = x509.load_pem_x509_certificate(files[authority.CERTIFICATE])
    sha256 = authority.Authority(certificate=certificate, key=None).sha256
    issuers = [
        (each.created_at_ms, each.ca_sha256) for each in state.tokens.values() if each.ca_sha256
    ]
    evidence = ""
    if issuers and max(issuers)[1] != sha256:
        evidence = "The newest client certificate in the state is from a different CA. "
    return (
        f"--keys installs the CA with SHA-256 {sha256}, valid since "
        f"{certificate.not_valid_before_utc:%Y-%m-%d}. {evidence}If you have replaced this CA, "
        "the restore makes it valid again: use a newer copy of pki, or replace the CA after the "
        "restore (docs/operations/certificates.md)."
    )


def install_keys(data_dir: Path, files: dict[str, bytes], now_ms: int) -> None:
    """Replace the node's pki directory. The host keeps its peer key, which relays may know."""
    directory = data_dir / "pki"
    if directory.is_dir():
        reserve_current_key(data_dir)
        directory.rename(data_dir / f"pki.before-{now_ms}")
    keyfiles.create_directory(directory, files)
