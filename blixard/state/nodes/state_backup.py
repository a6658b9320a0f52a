"""The file format of a state backup: a header line, the snapshot's SHA-256, and the snapshot.

The file contains no plaintext secrets. Tokens are stored as hashes, and user-data is encrypted with
a key that is stored on the nodes and is not part of the backup.
"""

from __future__ import annotations

import hashlib

from blixard.state import codec
from blixard.state.cluster import ClusterState

HEADER = b"blixard backup 1\n"
_DIGEST_BYTES = 64


def pack(state: ClusterState) -> bytes:
    """Return the content of a backup file for `state`."""
    data = codec.encode(state)
    return b"".join((HEADER, hashlib.sha256(data).hexdigest().encode(), b"\n", data))


def extract_snapshot(content: bytes) -> bytes:
    """Return the snapshot in a backup file.

    :raises ValueError: if the file is not a state backup or is damaged.
    """
    if not content.startswith(HEADER):
        raise ValueError("the file is not a backup of a cluster's state")
    at = len(HEADER) + _DIGEST_BYTES
    digest, data = content[len(HEADER) : at], memoryview(content)[at + 1 :]
    if hashlib.sha256(data).hexdigest().encode() != digest:
        raise ValueError("the file is damaged or incomplete: its SHA-256 does not match")
    return bytes(data)  # Copy after the checks, so that a damaged file is never copied.


def unpack(content: bytes) -> ClusterState:
    """Return the state in a backup file.

    :raises ValueError: if the file is not a state backup, is damaged, or is from a newer version.
    """
    return codec.decode(extract_snapshot(content))
