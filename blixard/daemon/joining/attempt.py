"""Persists a join attempt until it has finished.

The host's new private keys, its join request and the request ID are written to disk before use.
After a crash the same request is repeated and gets the same reply, so a repeated join does not
consume a second member ID or a second use of the enrolment token.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from pathlib import Path

import msgspec
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from blixard import __version__
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.requests import JoinClusterRequest
from blixard.model.syntax import request_id as ids
from blixard.security import keyfiles
from blixard.security.certificate_request import new_request
from blixard.security.certificates import PrivateKey, key_pem, new_key
from blixard.security.peer_id import PeerKey, new_peer_key, peer_key_pem, read_peer_key

DIRECTORY = "joining"
_FILE = "attempt"


class JoinAttempt(msgspec.Struct, frozen=True, kw_only=True):
    """A join request and its private keys. ``repr`` omits the keys."""

    request_id: str
    token_id: str
    request: JoinClusterRequest
    key_pem: bytes
    peer_key_pem: bytes

    def __repr__(self) -> str:
        return f"Attempt({self.request_id!r}, token_id={self.token_id!r})"

    @property
    def key(self) -> PrivateKey:
        """The key for which a certificate is requested."""
        key = load_pem_private_key(self.key_pem, password=None)
        assert isinstance(key, PrivateKey)
        return key


def load_or_create(
    data_dir: Path,
    *,
    token_id: str,
    name: str,
    address: str,
    names: Sequence[str],
    now_ms: int,
    witness: bool = False,
    peer_key: PeerKey | None = None,
) -> JoinAttempt:
    """Return the stored attempt, or create and store a new attempt. Blocking.

    The stored attempt is used only if it has the same token, name, address and `witness`.

    :param peer_key: an existing Ed25519 key, which identifies the host to its peers and relays. By
        default, the key of an unfinished attempt is kept, or a new key is generated.
    :raises OSError: if the attempt cannot be stored.
    """
    directory = data_dir / DIRECTORY
    if directory.exists():
        stored = _read(directory / _FILE)
        has_peer_key = stored is not None and (
            peer_key is None or stored.peer_key_pem == peer_key_pem(peer_key)
        )
        if (
            stored is not None
            and has_peer_key
            and (
                stored.token_id,
                stored.request.name,
                stored.request.address,
                stored.request.witness,
            )
            == (token_id, name, address, witness)
        ):
            return stored
        if stored is not None and stored.request.name == name:
            # The cluster may have admitted the stored attempt, and knows the host by that key.
            peer_key = peer_key or read_peer_key(stored.peer_key_pem)
        shutil.rmtree(directory)
    key, peer_key = new_key(), peer_key or new_peer_key()
    signing_request = new_request(key, name=name, names=names, peer_key=peer_key)
    request = JoinClusterRequest(
        name=name,
        address=address,
        certificate_request=signing_request.decode(),
        version=__version__,
        level=FEATURE_LEVEL,
        witness=witness,
    )
    attempt = JoinAttempt(
        request_id=ids.new(now_ms, os.urandom(ids.RANDOM_BYTES)),
        token_id=token_id,
        request=request,
        key_pem=key_pem(key),
        peer_key_pem=peer_key_pem(peer_key),
    )
    keyfiles.create_directory(directory, {_FILE: msgspec.json.encode(attempt)})
    return attempt


def discard(data_dir: Path) -> None:
    """Delete the stored attempt. Blocking.

    :raises OSError: if a file operation fails.
    """
    if (data_dir / DIRECTORY).exists():
        shutil.rmtree(data_dir / DIRECTORY)


def remove_leftovers(data_dir: Path) -> None:
    """Remove the leftovers of a finished attempt. Blocking.

    :raises OSError: if a file operation fails.
    """
    if not (data_dir / DIRECTORY / _FILE).exists():
        discard(data_dir)


def _read(path: Path) -> JoinAttempt | None:
    try:
        return msgspec.json.decode(keyfiles.read_private(path), type=JoinAttempt)
    except (FileNotFoundError, msgspec.DecodeError):
        return None
