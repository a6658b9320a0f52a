"""Encrypts values that the cluster state must not hold in plaintext, such as user-data.

This is envelope encryption: each text has a random data key, which is wrapped by a cluster key.
Handing out one data key therefore gives access to only one text. Both layers use AES-256-GCM (NIST
SP 800-38D). The associated data names the secret's owner, such as a VM, so a ciphertext that is
copied to another VM fails to decrypt. HKDF (RFC 5869) derives the cluster key and the HMAC keys
from the root key in `KEY_FILE`.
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
from blixard.model.replicated.secret import Sealed
from blixard.security import keyfiles

KEY_FILE = "secrets.key"
_KEY_BYTES = 32
_NONCE_BYTES = 12
_HEADER = "blixard-secrets-key-1"


class SecretBox:
    """Encrypts and decrypts texts under one root key of 32 bytes. ``repr`` omits the key.

    :param random: the source of random bytes, normally ``os.urandom``.
    """

    def __init__(self, root: bytes, *, random: Callable[[int], bytes] = os.urandom) -> None:
        assert len(root) == _KEY_BYTES
        self.key_id = _derive(root, b"id")[:8].hex()
        self._wrapping_key = AESGCM(_derive(root, b"wrap"))
        self._fingerprint_hmac = hmac.new(_derive(root, b"fingerprint"), digestmod="sha256")
        # Console tickets, the short-lived credentials for browsers, are signed with a separate key.
        # Any user who creates a VM can obtain the fingerprint (an HMAC) of an arbitrary text. If
        # fingerprints and tickets used the same key, that user could forge ticket signatures.
        self._ticket_key = _derive(root, b"ticket")
        self._description_key = _derive(root, b"description")
        self._random = random

    def __repr__(self) -> str:
        return f"SecretBox(key_id={self.key_id!r})"

    def fingerprint(self, text: str) -> str:
        """Return the HMAC (hex) of a text, or '' if the text is empty.

        Views, diffs and digests use this fingerprint in place of the secret text.
        """
        if not text:
            return ""
        mac = self._fingerprint_hmac.copy()  # several times faster than initializing from the key
        mac.update(text.encode())
        return mac.hexdigest()

    def sign_release(self, name: str) -> str:
        """Return the tag (hex) of the mark that releases a backup from object lock."""
        mac = self._fingerprint_hmac.copy()
        # No UTF-8 text has this byte, so a tenant cannot get the tag as a fingerprint of user-data.
        mac.update(b"\xff" + name.encode())
        return mac.hexdigest()[:32]

    def sign_ticket(self, data: bytes) -> bytes:
        """Return the signature of an encoded console ticket."""
        return hmac.digest(self._ticket_key, data, "sha256")

    def sign_description(self, place: str, content: bytes) -> bytes:
        """Return the signature (hex) of a description that is stored at `place` in a pool."""
        signed = b"\0".join((place.encode(), content))
        return hmac.digest(self._description_key, signed, "sha256").hex().encode()

    def seal(self, text: str, owner: str) -> Sealed:
        """Encrypt a text. Decryption requires the same `owner`."""
        data_key = self._random(_KEY_BYTES)
        return Sealed(
            key_id=self.key_id,
            wrapped_key=self._encrypt(self._wrapping_key, data_key, owner),
            box=self._encrypt(AESGCM(data_key), text.encode(), owner),
            fingerprint=self.fingerprint(text),
        )

    def open(self, sealed: Sealed, owner: str) -> str:
        """Decrypt a text.

        :raises BlixardError: FAILED_PRECONDITION if the ciphertext is damaged, or belongs to
            another cluster key or another owner.
        """
        if sealed.key_id != self.key_id:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the secret of {owner} was encrypted with key {sealed.key_id}, but this "
                f"node has key {self.key_id}",
            )
        try:
            data_key = _decrypt(self._wrapping_key, sealed.wrapped_key, owner)
            return _decrypt(AESGCM(data_key), sealed.box, owner).decode()
        except (InvalidTag, ValueError) as error:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cannot decrypt the secret of {owner}: the ciphertext is damaged or belongs "
                "to another owner",
            ) from error

    def _encrypt(self, key: AESGCM, data: bytes, owner: str) -> bytes:
        nonce = self._random(_NONCE_BYTES)
        return nonce + key.encrypt(nonce, data, owner.encode())


def _decrypt(key: AESGCM, box: bytes, owner: str) -> bytes:
    return key.decrypt(box[:_NONCE_BYTES], box[_NONCE_BYTES:], owner.encode())


def _derive(root: bytes, purpose: bytes) -> bytes:
    info = b"blixard secrets 1 " + purpose
    return HKDF(algorithm=hashes.SHA256(), length=_KEY_BYTES, salt=None, info=info).derive(root)


def open_box(directory: Path, *, required_key_ids: frozenset[str]) -> SecretBox:
    """Load a node's `SecretBox`, creating its key if needed. Blocking; one caller at a time.

    :param directory: holds the key file. Created with mode 0700 if missing.
    :param required_key_ids: IDs of the keys that encrypted the secrets in the cluster state. If
        there are any, a missing key is an error and no new key is created.
    :raises BlixardError: FAILED_PRECONDITION if the key is missing, damaged, readable by other
        users or not the needed key; UNAVAILABLE if files cannot be read or written.
    """
    path = directory / KEY_FILE
    try:
        box = SecretBox(_root_key(path, create=not required_key_ids))
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"{path}: cannot read or write the secrets key: {error}"
        ) from error
    if missing_ids := sorted(required_key_ids - {box.key_id}):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{path} contains key {box.key_id}, but the cluster state has secrets encrypted with "
            f"{', '.join(missing_ids)}: restore the matching key file from a backup",
        )
    return box


def find_box(paths: Iterable[Path], key_id: str) -> SecretBox | None:
    """Return the `SecretBox` of the key file that has the ID `key_id`, or None. Blocking.

    :raises BlixardError: FAILED_PRECONDITION if no file matches and at least one is unusable.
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


def _root_key(path: Path, *, create: bool) -> bytes:
    try:
        return _parse(path, keyfiles.read_private(path))
    except FileNotFoundError as error:
        if not create:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{path} is missing, but the cluster state has secrets encrypted with its key: "
                "restore the file from a backup",
            ) from error
    path.parent.mkdir(mode=0o700, exist_ok=True)
    keyfiles.remove_temporary_files(path.parent)
    root = os.urandom(_KEY_BYTES)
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
            f"{path} is not a valid secrets key file: restore it from a backup",
        )
    return root
