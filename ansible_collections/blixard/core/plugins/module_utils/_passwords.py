# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Hashes a guest's password for /etc/shadow, so that the password itself is never sent.

SHA-512-crypt is the strongest format that every cloud-init version recognizes as a hash. The format
is implemented here because Python 3.13 has no crypt module, and the Ansible collection must not use
third-party libraries. Source: https://www.akkadia.org/drepper/SHA-crypt.txt

scripts/write-generated copies this file into the Ansible collection.
"""

from __future__ import annotations

import re
from hashlib import sha512

ROUNDS = 100_000
BYTES_MAX = 256

_DIGITS = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_SUPPORTED_HASH = re.compile(
    r"\$[156]\$(rounds=[0-9]+\$)?[^$:\s]{1,16}\$[./0-9A-Za-z]{22,86}"
    r"|\$2[ay]\$[0-9]{2}\$[./0-9A-Za-z]{53}"
)
_UNSUPPORTED_HASH = re.compile(r"\$(y|gy|7|2b|argon2i?d?|[156]|2[ay])\$[^$\s]+\$\S*")


class PasswordError(ValueError):
    """An unusable password. The message never quotes the password."""


def hashed(password: str, vm: str) -> str:
    """Return the hash of a VM's password. If `password` is already a supported hash, return it.

    The salt is derived from the VM's name. So the same password yields the same user-data, which
    keeps repeated runs idempotent, while different VMs get different hashes.

    :raises PasswordError: for a password that could not be used to log in.
    """
    if _SUPPORTED_HASH.fullmatch(password):
        return password
    if _UNSUPPORTED_HASH.fullmatch(password):
        raise PasswordError(
            "this looks like a truncated hash, or a hash that cloud-init would treat as the "
            "password itself: give the password, or its hash from 'openssl passwd -6'"
        )
    if not password:
        raise PasswordError("the password is empty")
    if re.search(r"[\x00-\x1f\x7f]", password):
        raise PasswordError("the password contains a line break or another control character")
    try:
        secret = password.encode()
    except UnicodeEncodeError:
        raise PasswordError(
            "the password contains bytes that are invalid in this terminal's encoding"
        ) from None
    if len(secret) > BYTES_MAX:
        raise PasswordError(f"the password is too long: at most {BYTES_MAX} bytes")
    name = f"blixard vm {vm}".encode(errors="replace")
    return sha512_crypt(secret, _encode_digest(sha512(name).digest())[:16], ROUNDS)


def sha512_crypt(secret: bytes, salt: str, rounds: int) -> str:
    """Return ``$6$rounds=N$SALT$HASH``, for a salt of at most 16 characters."""
    salted, length = salt.encode(), len(secret)
    alternate = sha512(secret + salted + secret).digest()
    first = sha512(secret + salted + _repeat(alternate, length))
    for bit in reversed(f"{length:b}"):
        first.update(alternate if bit == "1" else secret)
    digest = first.digest()
    secret_sequence = _repeat(sha512(secret * length).digest(), length)
    salt_sequence = _repeat(sha512(salted * (16 + digest[0])).digest(), len(salted))
    for index in range(rounds):
        middle = (salt_sequence if index % 3 else b"") + (secret_sequence if index % 7 else b"")
        ends = (secret_sequence, digest) if index % 2 else (digest, secret_sequence)
        digest = sha512(middle.join(ends)).digest()
    return f"$6$rounds={rounds}${salt}${_encode_digest(digest)}"


def _repeat(digest: bytes, length: int) -> bytes:
    return (digest * (length // len(digest) + 1))[:length]


def _encode_digest(digest: bytes) -> str:
    """Encode a 64-byte digest in crypt's variant of base 64.

    The bytes are encoded in groups of three. Group n holds the bytes at positions n, n + 21 and n +
    42, rotated by n places. The last byte is encoded alone.
    """
    text = ""
    for index in range(21):
        triple = bytes(digest[index + 21 * ((index + step) % 3)] for step in range(3))
        text += _encode_digits(int.from_bytes(triple, "big"), 4)
    return text + _encode_digits(digest[63], 2)


def _encode_digits(number: int, count: int) -> str:
    return "".join(_DIGITS[number >> 6 * index & 63] for index in range(count))
