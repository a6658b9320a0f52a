"""The daemon and the Ansible collection parse vendors' checksum formats identically."""

from __future__ import annotations

import hashlib

import pytest

from ansible_collections.blixard.core.plugins.module_utils import _checksums as collection
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from blixard.model.errors import BlixardError
from blixard.model.syntax import checksums

A, B = (hashlib.sha256(data).hexdigest() for data in (b"a", b"b"))
LONG, MD5 = hashlib.sha512(b"a").hexdigest(), hashlib.md5(b"a").hexdigest()
NAME = "débian 13.qcow2.xz"
SIGNED = f"""-----BEGIN PGP SIGNED MESSAGE-----
Hash: SHA256

# {NAME}: 512 bytes
SHA256 (other.iso) = {B}
SHA256 ({NAME}) = {A}
-----BEGIN PGP SIGNATURE-----

iQIzBAEBCAAdFiEE
-----END PGP SIGNATURE-----
"""


@pytest.mark.parametrize(
    ("text", "digits"),
    [
        (A, A),
        (f" {A.upper()}\n", A),
        (f"sha256:{A}", A),
        (f"SHA-256: {A.upper()}", A),
        (f"sha512:{LONG}", LONG),
        (f"{A}  renamed-since.img", A),
        (f"{A}  -", A),
        (f"SHA2-256(x.img)= {A}", A),
        (f"{B} *other.iso\n{A} *{NAME}\n", A),
        (f"\ufeff{A}  ./images/{NAME}\r\n\r\n{B}  {NAME}.sig\r\n", A),
        (f"{LONG[::-1]}  debian.json\n{LONG}  {NAME}\n", LONG),
        (f"MD5 ({NAME}) = {MD5}\nSHA512 ({NAME}) = {LONG}\n", LONG),
        (SIGNED, A),
    ],
)
def test_supported_formats_are_parsed(text: str, digits: str) -> None:
    found = checksums.parse(text, NAME)
    assert (found.sha256, found.sha512) == ((digits, "") if digits == A else ("", digits))
    assert collection.parse(text, NAME, "checksum") == digits


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (A[:-1], "63 hexadecimal digits are not a valid checksum"),
        (f"sha512:{A}", "64 hexadecimal digits are not a valid sha512"),
        (MD5, "MD5 checksums are not accepted"),
        (f"{A[:40]}  {NAME}", "SHA1 checksums are not accepted"),
        ("<html>Not Found</html>", "contains no checksum"),
        (f"{A}  one.img\n{B}  two.img", f"none of them is named '{NAME}'"),
        (f"{A}  a/{NAME}\n{B}  b/{NAME}", "2 different checksums for the file"),
    ],
)
def test_invalid_or_ambiguous_checksums_are_rejected(text: str, expected: str) -> None:
    with pytest.raises(BlixardError, match=expected):
        checksums.parse(text, NAME)
    with pytest.raises(ApiError) as caught:
        collection.parse(text, NAME, "checksum")
    assert expected in caught.value.message


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_checksum_list_is_decoded_from_common_encodings(encoding: str) -> None:
    data = f"{A}  {NAME}\r\n{B}  other\r\n".encode(encoding)
    name = checksums.name_in("https://h/d%C3%A9bian%2013.qcow2.xz?sig=a/b")
    assert checksums.parse(checksums.decoded(data), name).sha256 == A
