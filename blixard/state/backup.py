"""A backup's file: a line that says what it is, the SHA-256 of the rest, and a snapshot.

It has no secret in the clear: of tokens there are hashes, and user-data is sealed under a key that
is in the nodes' files alone.
"""

from __future__ import annotations

import hashlib

from blixard.state import codec
from blixard.state.cluster import ClusterState

HEAD = b"blixard backup 1\n"
_DIGEST_BYTES = 64


def pack(state: ClusterState) -> bytes:
    """The file of a state."""
    data = codec.encode(state)
    return b"".join((HEAD, hashlib.sha256(data).hexdigest().encode(), b"\n", data))


def data_of(content: bytes) -> bytes:
    """The snapshot in a file. :raises ValueError: for anything else, and a damaged file."""
    if not content.startswith(HEAD):
        raise ValueError("it is no backup of a cluster's state")
    at = len(HEAD) + _DIGEST_BYTES
    digest, data = content[len(HEAD) : at], memoryview(content)[at + 1 :]
    if hashlib.sha256(data).hexdigest().encode() != digest:
        raise ValueError("it is damaged or not whole: its SHA-256 is another")
    return bytes(data)  # copied only now, so that a damaged file is in memory once


def unpack(content: bytes) -> ClusterState:
    """The state in a file. :raises ValueError: as `data_of`, and for one of a newer version."""
    return codec.decode(data_of(content))
