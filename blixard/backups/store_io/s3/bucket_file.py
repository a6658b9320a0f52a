"""Reads a bucket file, which names an S3 bucket and holds the credentials for the bucket."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from blixard.backups.store_io.protocol import BucketError
from blixard.model.errors import BlixardError
from blixard.model.syntax.text_files import NotText, decode
from blixard.security import keyfiles

_PATTERNS = {
    "bucket": (r"[A-Za-z0-9._-]{3,255}", "a bucket's name, without s3:// and without a path"),
    "prefix": (r"([A-Za-z0-9_-][A-Za-z0-9._-]*/)*", "a path of letters, digits, '.', '_' and '-'"),
    "region": (r"[A-Za-z0-9-]{1,63}", "a name such as eu-central-1"),
    "access_key_id": (r"[!-~]+", "ASCII text without spaces"),
    "secret_access_key": (r"[!-~]+", "ASCII text without spaces"),
    "storage_class": (
        r"(?!(?i:GLACIER|DEEP_ARCHIVE)\Z)[A-Za-z0-9_.-]{0,63}",
        "a class whose objects can be read at once, such as STANDARD_IA or GLACIER_IR",
    ),
}


class BucketFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of a bucket file. `prefix` is '' or ends with a slash."""

    endpoint: str
    bucket: str
    access_key_id: str
    secret_access_key: str
    prefix: str = ""
    region: str = "us-east-1"
    ca_file: str = ""
    storage_class: str = ""
    proxy: str = ""

    def __repr__(self) -> str:
        """Omit the credentials, so that no traceback shows them."""
        return f"BucketFile({self.url})"

    @property
    def url(self) -> str:
        """The location of the store's objects."""
        return f"{self.endpoint}/{self.bucket}/{self.prefix}".rstrip("/")


def read_bucket_file(path: Path) -> BucketFile:
    """Read and validate a bucket file. An error message never quotes a value.

    :raises BucketError: if the file is missing, invalid or readable by other users.
    """
    try:
        given = msgspec.convert(tomllib.loads(decode(keyfiles.read_private(path))), BucketFile)
    except OSError as error:
        raise BucketError(f"cannot read the bucket file: {error.strerror}") from error
    except BlixardError as error:
        raise BucketError(error.message) from error
    except (NotText, tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
        raise BucketError(f"the bucket file is invalid: {error}") from error
    values = {name: value.strip() for name, value in msgspec.structs.asdict(given).items()}
    values["endpoint"] = values["endpoint"].rstrip("/")
    values["prefix"] = f"{values['prefix'].strip('/')}/".lstrip("/")
    for name, (pattern, expected) in _PATTERNS.items():
        if not re.fullmatch(pattern, values[name]):
            raise BucketError(f"{name} in the bucket file must be {expected}")
    if not _is_origin(values["endpoint"]):
        raise BucketError(
            "endpoint in the bucket file must be a URL without a path, such as "
            "https://s3.example.com"
        )
    values["proxy"] = values["proxy"].rstrip("/")
    if values["proxy"] and not _is_origin(re.sub(r"//[^/@?#]*@", "//", values["proxy"], count=1)):
        raise BucketError(
            "proxy in the bucket file must be a URL such as http://proxy.example.com:3128 or "
            "http://USER:PASSWORD@proxy.example.com:3128, with special characters percent-encoded"
        )
    return BucketFile(**values)


def _is_origin(url: str) -> bool:
    try:
        parts = urlsplit(url)
        has_address = bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
    has_more = parts.path or parts.query or parts.fragment or "@" in parts.netloc
    return parts.scheme in {"http", "https"} and has_address and not has_more
