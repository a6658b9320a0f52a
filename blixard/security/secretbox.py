"""Encrypts what the state may not hold in the clear, such as a VM's user-data.

Envelope encryption: each text has a random data key, and the data key is wrapped by a key of
the cluster. So a text can be handed to one node by handing it one data key. Both layers are
AES-256-GCM (NIST SP 800-38D), bound by associated data to what the secret belongs to: a box
cannot be moved to another VM. The cluster's keys come from one file by HKDF (RFC 5869).
"""

from __future__ import annotations

import base64
import binascii
import hmac
import os
from collections.abc import Callable, Iterable
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from blixard.model.errors import BlixardError, Code
from blixard.model.secret import Sealed
from blixard.security import keyfiles

KEY_FILE = "secrets.key"
_KEY_BYTES = 32
_NONCE_BYTES = 12
_HEADER = "blixard-secrets-key-1"


class SecretBox:
    """Seals and opens texts under one root key of 32 bytes. ``repr`` leaves the key out.

    :param random: draws bytes; ``os.urandom``.
    """

    def __init__(self, root: bytes, *, random: Callable[[int], bytes] = os.urandom) -> None:
        assert len(root) == _KEY_BYTES
        self.key_id = _derive(root, b"id")[:8].hex()
        self._wrapping = AESGCM(_derive(root, b"wrap"))
        self._fingerprinting = hmac.new(_derive(root, b"fingerprint"), digestmod="sha256")
        # Not the key of fingerprints: whoever makes a VM is told that of any text.
        self._ticket_key = _derive(root, b"ticket")
        self._random = random

    def __repr__(self) -> str:
        return f"SecretBox(key_id={self.key_id!r})"

    def fingerprint(self, text: str) -> str:
        """What stands for a text in views, diffs and digests (hex); empty for an empty one."""
        if not text:
            return ""
        mac = self._fingerprinting.copy()  # several times as fast as to begin with the key
        mac.update(text.encode())
        return mac.hexdigest()

    def sign_ticket(self, data: bytes) -> bytes:
        """The signature of a ticket's bytes."""
        return hmac.digest(self._ticket_key, data, "sha256")

    def seal(self, text: str, belongs_to: str) -> Sealed:
        """Encrypt a text. `belongs_to` names its place; it opens there alone."""
        data_key = self._random(_KEY_BYTES)
        return Sealed(
            key_id=self.key_id,
            wrapped_key=self._encrypt(self._wrapping, data_key, belongs_to),
            box=self._encrypt(AESGCM(data_key), text.encode(), belongs_to),
            fingerprint=self.fingerprint(text),
        )

    def open(self, sealed: Sealed, belongs_to: str) -> str:
        """The text.

        :raises BlixardError: FAILED_PRECONDITION for another cluster key's, another place's or
            a damaged box.
        """
        if sealed.key_id != self.key_id:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the secret of {belongs_to} was sealed with key {sealed.key_id}; this node "
                f"has {self.key_id}",
            )
        try:
            data_key = _decrypt(self._wrapping, sealed.wrapped_key, belongs_to)
            return _decrypt(AESGCM(data_key), sealed.box, belongs_to).decode()
        except (InvalidTag, ValueError) as error:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the secret of {belongs_to} cannot be opened: its box was damaged, or moved "
                "here from elsewhere",
            ) from error

    def _encrypt(self, key: AESGCM, data: bytes, belongs_to: str) -> bytes:
        nonce = self._random(_NONCE_BYTES)
        return nonce + key.encrypt(nonce, data, belongs_to.encode())


def _decrypt(key: AESGCM, box: bytes, belongs_to: str) -> bytes:
    return key.decrypt(box[:_NONCE_BYTES], box[_NONCE_BYTES:], belongs_to.encode())


def _derive(root: bytes, purpose: bytes) -> bytes:
    info = b"blixard secrets 1 " + purpose
    return HKDF(algorithm=hashes.SHA256(), length=_KEY_BYTES, salt=None, info=info).derive(root)


def open_box(
    directory: Path, *, needed: frozenset[str], random: Callable[[int], bytes] = os.urandom
) -> SecretBox:
    """The box of a node, its key made where none was needed yet. Blocking; one caller at a time.

    :param directory: holds the key file; made with mode 0700 when missing.
    :param needed: ids of the keys under which the state holds secrets. While there are any, a
        missing key is an error, never a reason for a new one.
    :raises BlixardError: FAILED_PRECONDITION when the key is missing, damaged, readable by
        others or another one; UNAVAILABLE when files cannot be read or written.
    """
    path = directory / KEY_FILE
    try:
        box = SecretBox(_root_key(path, create=not needed, random=random), random=random)
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"{path}: cannot keep the key of secrets there: {error}"
        ) from error
    if foreign := sorted(needed - {box.key_id}):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{path} holds key {box.key_id}, but the state has secrets under "
            f"{', '.join(foreign)}: restore the file that belongs to this state from a backup",
        )
    return box


def find_box(paths: Iterable[Path], key_id: str) -> SecretBox | None:
    """The box of the one among these key files that has the id. Blocking.

    :raises BlixardError: FAILED_PRECONDITION where none has, and one of them cannot be used.
    """
    failure = None
    for path in paths:
        try:
            box = SecretBox(_parse(path, keyfiles.read_private(path)))
        except OSError as error:
            failure = BlixardError(Code.FAILED_PRECONDITION, f"{path}: {error.strerror}")
        except BlixardError as error:
            failure = error
        else:
            if box.key_id == key_id:
                return box
    if failure is not None:
        raise failure
    return None


def _root_key(path: Path, *, create: bool, random: Callable[[int], bytes]) -> bytes:
    try:
        return _parse(path, keyfiles.read_private(path))
    except FileNotFoundError as error:
        if not create:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{path} is missing, and the state holds secrets that only its key opens: "
                "restore it from a backup",
            ) from error
    path.parent.mkdir(mode=0o700, exist_ok=True)
    keyfiles.sweep(path.parent)
    root = random(_KEY_BYTES)
    keyfiles.write(path, f"{_HEADER} {base64.b64encode(root).decode()}\n".encode())
    return root


def _parse(path: Path, data: bytes) -> bytes:
    header, _, encoded = data.strip().partition(b" ")
    try:
        root = base64.b64decode(encoded, validate=True)
    except binascii.Error:
        root = b""
    if header != _HEADER.encode() or len(root) != _KEY_BYTES:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{path} is not a key of secrets: restore it from a backup",
        )
    return root
