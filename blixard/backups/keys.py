"""Creates and reads the key files of encrypted backup stores. Every function blocks.

A key file holds a private key of the `age` encryption tool, in the format of `age-keygen`.
"""

from __future__ import annotations

import os
from pathlib import Path

import pyrage

from blixard.backups.cipher import PLAIN, Cipher, KeyedCipher
from blixard.fileio.sync import sync_directory
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.syntax.text_files import NotText, decode
from blixard.security import keyfiles

_KEY_PREFIX = "AGE-SECRET-KEY-1"


def create_key(path: Path) -> Cipher:
    """Write a new key file that only its owner can read.

    :raises OSError: if the file exists or cannot be written.
    """
    identity = pyrage.x25519.Identity.generate()
    cipher = KeyedCipher(str(identity))
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
        file.write(f"# Blixard backup key {cipher.key_id}\n{identity}\n")
        file.flush()
        os.fsync(file.fileno())
    sync_directory(path.parent)
    return cipher


def load_cipher(path: Path | None) -> Cipher:
    """Return the cipher for a key file, or the cipher of unencrypted stores if `path` is None.

    :raises BlixardError: FAILED_PRECONDITION if the file is missing, invalid or not private.
    """
    if path is None:
        return PLAIN
    try:
        return _parse_key(decode(keyfiles.read_private(path)))
    except OSError as error:
        problem = f"cannot be read ({error.strerror}): copy the store's key to that path"
    except BlixardError as error:  # The file is not private.
        error.reason = Reason.STORE_KEY_UNREADABLE
        raise
    except NotText as error:
        problem = f"is not a text file ({error})"
    except ValueError as error:
        problem = str(error)
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"the backup key {path} {problem}",
        field="store",
        reason=Reason.STORE_KEY_UNREADABLE,
    )


def _parse_key(text: str) -> Cipher:
    """Return the cipher for a key file's text. The message of a ValueError never quotes the key."""
    lines = [line for line in map(str.strip, text.splitlines()) if line and line[0] != "#"]
    if len(lines) != 1 or not lines[0].upper().startswith(_KEY_PREFIX):
        raise ValueError(
            f"must contain exactly one line {_KEY_PREFIX}..., as 'blixard vm backup keygen' and "
            "age-keygen write it"
        )
    try:
        return KeyedCipher(lines[0].upper())
    except ValueError:
        raise ValueError(
            "has a wrong checksum, so a character is mistyped or missing: copy the key again"
        ) from None
