"""Creates and reads the key files of encrypted backup stores. Every function blocks.

A key file holds a private key of the `age` encryption tool, in the format of `age-keygen`.
"""

from __future__ import annotations

import os
from pathlib import Path

import pyrage

from blixard.backups.cipher import PLAIN, Cipher, KeyedCipher
from blixard.fileio.sync import sync_directory
from blixard.model.errors import BlixardError, Code
from blixard.security import keyfiles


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
        lines = map(str.strip, keyfiles.read_private(path).decode("utf-8", "replace").splitlines())
        (identity,) = (line for line in lines if line and not line.startswith("#"))
        return KeyedCipher(identity)
    except OSError as error:
        problem = f"cannot be read ({error.strerror}): copy the store's key to that path"
    except ValueError:
        problem = (
            "must contain exactly one line AGE-SECRET-KEY-1..., as 'blixard vm backup keygen' "
            "and age-keygen write it"
        )
    raise BlixardError(Code.FAILED_PRECONDITION, f"the backup key {path} {problem}", field="store")
