"""Manages a node's Ed25519 key, whose public half is the node's ID in peer-to-peer networks.

The CA binds this peer ID to the node's certificate as an additional host name, so that TLS can
verify a connection to a peer ID. A node that requests a certificate must prove possession of its
Ed25519 key. To do so, the node uses that key to sign the certificate's public key. The proof is
thus tied to that request, and an attacker cannot reuse it to get the peer ID into a certificate for
another key.
"""

from __future__ import annotations

import base64
import binascii
import re
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from blixard.model.errors import BlixardError, Code, invalid
from blixard.security import keyfiles
from blixard.security.node_identity import NODE_HOST_SUFFIX, names_of

KEY_FILE = "peer.key"
RESERVED_KEY_FILE = "reserved-peer.key"
"""Holds the peer key in the data directory while the key directory (``pki``) does not exist."""
PeerKey = Ed25519PrivateKey

_ID = re.compile(r"[0-9a-f]{64}")
# A node's own host name (`NodeIdentity.host`) has one more label and does not match.
_HOST = re.compile(rf"([a-z2-7]{{52}}){re.escape(NODE_HOST_SUFFIX)}")
_PROOF = re.compile(rb"blixard-peer:([0-9a-f]{64}):([0-9a-f]{128})")
# This prefix provides domain separation. The peer key also signs other data, and those signatures
# must not be usable as a proof of possession.
_CONTEXT = b"blixard: this peer id is for the node with the key\0"


def new_peer_key() -> PeerKey:
    """Generate a peer key."""
    return Ed25519PrivateKey.generate()


def peer_key_pem(key: PeerKey) -> bytes:
    """Return the key as unencrypted PKCS #8 PEM."""
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )


def read_peer_key(pem: bytes) -> PeerKey:
    """Parse a PEM peer key.

    :raises ValueError, TypeError, UnsupportedAlgorithm: if invalid.
    """
    key = serialization.load_pem_private_key(pem, password=None)
    if not isinstance(key, Ed25519PrivateKey):
        raise TypeError("not an Ed25519 key")
    return key


def ensure_peer_key(directory: Path) -> PeerKey:
    """Load the node's peer key from its key directory, or create the key. Blocking.

    :raises BlixardError: FAILED_PRECONDITION if the key is damaged or readable by other users;
        UNAVAILABLE if the key cannot be read or written.
    """
    return _ensure_key_file(directory / KEY_FILE)


def host_peer_key(data_dir: Path) -> PeerKey:
    """Return the node's peer key. Create it even if the node has never started. Blocking.

    The peer ID is then known before the host joins a cluster, so an operator can add the ID to a
    relay server's list of allowed peers.

    :raises BlixardError: the same errors as `ensure_peer_key`.
    """
    if (data_dir / "pki").is_dir():
        return ensure_peer_key(data_dir / "pki")
    return _ensure_key_file(data_dir / RESERVED_KEY_FILE)


def reserve_current_key(data_dir: Path) -> None:
    """Copy the peer key to `RESERVED_KEY_FILE`, so that it outlives the key directory. Blocking.

    :raises OSError: if the key cannot be written.
    """
    keyfiles.write(data_dir / RESERVED_KEY_FILE, peer_key_pem(host_peer_key(data_dir)))


def adopt_reserved_key(directory: Path) -> None:
    """Move a reserved key into the key directory, unless the directory has a peer key. Blocking.

    :raises OSError: if a file operation fails.
    """
    reserved = directory.parent / RESERVED_KEY_FILE
    if reserved.exists():
        if not (directory / KEY_FILE).exists():
            keyfiles.write(directory / KEY_FILE, keyfiles.read_private(reserved))
        reserved.unlink()


def _ensure_key_file(path: Path) -> PeerKey:
    try:
        if path.exists():
            return read_peer_key(keyfiles.read_private(path))
        key = new_peer_key()
        keyfiles.write(path, peer_key_pem(key))
        return key
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"{path}: cannot read or write the node's peer key: {error}"
        ) from error
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{path} does not contain an Ed25519 key: restore it from a backup, or delete it to "
            "give the node a new peer ID",
        ) from error


def id_of(key: PeerKey) -> str:
    """Return the peer ID: the public key in hex."""
    return key.public_key().public_bytes_raw().hex()


def host_of(peer_id: str) -> str:
    """Return the certificate host name for a peer ID. Its first label is the ID in base 32.

    :raises BlixardError: INVALID_ARGUMENT if `peer_id` is malformed.
    """
    if _ID.fullmatch(peer_id) is None:
        raise invalid("peer_id", f"{peer_id!r} is not an Ed25519 public key in 64 hex digits")
    label = base64.b32encode(bytes.fromhex(peer_id)).decode().rstrip("=").lower()
    return label + NODE_HOST_SUFFIX


def certified_id(certificate: x509.Certificate) -> str:
    """Return the peer ID in a node's certificate, or '' if it has none.

    Certificates from versions before 0.4.0 have no peer ID. Verifying the CA's signature is left to
    TLS.
    """
    try:
        names = [str(name.value) for name in names_of(certificate)]
    except ValueError:
        return ""
    labels = [match[1] for name in names if (match := _HOST.fullmatch(name))]
    try:
        ids = [base64.b32decode(f"{label}====", casefold=True).hex() for label in labels]
    except binascii.Error:
        return ""
    return ids[0] if len(ids) == 1 and host_of(ids[0]) in names else ""


def create_proof(key: PeerKey, certified: ec.EllipticCurvePublicKey) -> bytes:
    """Return a proof of possession of `key`.

    The proof is valid only in a certificate request for the public key `certified`.
    """
    signature = key.sign(_proof_payload(certified))
    return f"blixard-peer:{id_of(key)}:{signature.hex()}".encode()


def verify_proof(proof: bytes, certified: ec.EllipticCurvePublicKey) -> str:
    """Verify a proof from `create_proof` and return the peer ID.

    :raises ValueError: if invalid.
    """
    match = _PROOF.fullmatch(proof)
    if match is None:
        raise ValueError("the proof of the peer ID is malformed")
    public = bytes.fromhex(match[1].decode())
    try:
        key = Ed25519PublicKey.from_public_bytes(public)
        key.verify(bytes.fromhex(match[2].decode()), _proof_payload(certified))
    except InvalidSignature as error:
        raise ValueError(
            "the proof of the peer ID is invalid: the peer key did not sign this request"
        ) from error
    return public.hex()


def _proof_payload(certified: ec.EllipticCurvePublicKey) -> bytes:
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return _CONTEXT + certified.public_bytes(serialization.Encoding.DER, form)
