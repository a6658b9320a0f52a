"""Makes S3 requests with boto3. Every function blocks, and any thread may call it.

A missing object raises FileNotFoundError, and every other failure raises `BucketError`.
"""

from __future__ import annotations

import base64
import errno
import hashlib
import io
import os
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import lru_cache, partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, NamedTuple

import boto3
import botocore.exceptions
import botocore.session
import urllib3.exceptions
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from botocore.loaders import Loader

from blixard.backups.store_io.protocol import BucketError
from blixard.backups.store_io.s3.bucket_file import BucketFile
from blixard.backups.store_io.s3.outages import OutageError, OutageRetries

if TYPE_CHECKING:
    from types_boto3_s3 import S3Client

ATTEMPTS = 5
CONNECT_TIMEOUT_SECONDS = 10
READ_TIMEOUT_SECONDS = 30
_CONNECTIONS_MAX = 32
_MESSAGE_MAX = 300
_PART_BYTES = 512 << 10
_LINK_ERRORS = (
    botocore.exceptions.ConnectionError,
    botocore.exceptions.HTTPClientError,
    botocore.exceptions.IncompleteReadError,
    urllib3.exceptions.HTTPError,  # boto3 does not translate a TLS error in a response's body
)
_OUTAGE_STATUSES = {408, 429, *range(500, 600)}
_NO_LOCK_STATUSES = {400, 404, 501}
"""Servers disagree on the status for an object without a lock, or a bucket without object lock."""
_REMEDIES = {
    "InvalidAccessKeyId": "check access_key_id in the bucket file",
    "SignatureDoesNotMatch": "check secret_access_key and region in the bucket file",
    "AuthorizationHeaderMalformed": "check region in the bucket file",
    "PermanentRedirect": "check endpoint and region in the bucket file",
    "NoSuchBucket": "create the bucket, or correct its name in the bucket file",
    "AccessDenied": "check the credentials in the bucket file, and their permissions",
    "InvalidStorageClass": "correct or remove storage_class in the bucket file",
    "InvalidObjectState": "restore the archived objects, and remove the bucket's lifecycle rule",
    "407": "check the user and the password of proxy in the bucket file",
    "RequestTimeTooSkewed": "correct the clock of this host or of the S3 server",
}


class _UnsupportedError(BucketError):
    """The server does not implement a request."""


class Version(NamedTuple):
    """One version of an object. An empty `id` stands for the current version."""

    id: str
    size: int
    modified_at: int


class Lock(NamedTuple):
    """The retention of a version. Only in compliance mode can no account remove the lock."""

    until: int = 0
    is_compliance: bool = False


class BucketClient:
    """The objects below the prefix of one bucket. Keys are relative to the prefix.

    :param on_progress: called after each successful request.
    """

    def __init__(self, file: BucketFile, on_progress: Callable[[], None]) -> None:
        self.url, self._file, self._on_progress = file.url, file, on_progress
        self.outages = OutageRetries()
        self._has_versions = True
        try:
            self._s3 = connect(file)
        except (BotoCoreError, ValueError) as error:
            raise BucketError(f"cannot use {file.url}: {error}") from error

    def versions(self, prefix: str) -> Iterator[tuple[str, Version]]:
        """Yield the key and each version of the matching objects, without the delete markers."""
        for page in self._version_pages(prefix):
            for entry in page.get("Versions", ()):
                yield self._parse_entry(entry)

    def current_objects(self, prefix: str) -> Iterator[tuple[str, Version]]:
        """Yield the key and the current version of each matching object."""
        for page in self._pages("list_objects_v2", prefix):
            yield from map(self._parse_entry, page.get("Contents", ()))

    def get(self, key: str, version: str, start: int, end: int) -> bytes:
        """Return a range, which must lie within the object."""
        parts: list[bytes] = []
        self.outages.run(partial(self._complete_range, key, version, start, end, parts))
        return b"".join(parts)

    def _complete_range(
        self, key: str, version: str, start: int, end: int, parts: list[bytes]
    ) -> None:
        """Append the data that `parts` still lacks, so that a retry repeats no data."""
        position = start + sum(map(len, parts))
        with self._request(f"read {key}"):
            for attempts_left in reversed(range(ATTEMPTS)):
                target = self._target(key, version)
                reply = self._s3.get_object(**target, Range=f"bytes={position}-{end - 1}")
                try:
                    if reply.get("ContentLength", end - position) != end - position:
                        break
                    while position <= end and (part := reply["Body"].read(_PART_BYTES)):
                        parts.append(part)
                        position += len(part)
                        self.outages.note_progress()
                        self._on_progress()
                    break
                except _LINK_ERRORS:
                    # boto3 retries a request only until the response's headers have arrived.
                    if position == end:
                        break
                    if not attempts_left:
                        raise
                finally:
                    reply["Body"].close()
        if position != end:
            raise BucketError(f"cannot read {key} in {self.url}: the server returns a wrong length")

    def put(self, key: str, data: bytes, body: io.IOBase, lock_until: int) -> None:
        """Write an object, and lock it unless `lock_until` is 0.

        :param body: a stream of `data`.
        """
        fields = self._target(key) | {"Body": body, "ContentMD5": _content_md5(data)}
        # The other objects are small and are read often, for which the colder classes charge extra.
        if self._file.storage_class and key.startswith("packs/"):
            fields["StorageClass"] = self._file.storage_class
        if lock_until:
            fields["ObjectLockMode"] = "COMPLIANCE"
            fields["ObjectLockRetainUntilDate"] = datetime.fromtimestamp(lock_until, UTC)
        with self._request(f"write {key}"):
            self._s3.put_object(**fields)

    def delete_by_name(self, key: str) -> None:
        """Delete an object. A bucket with versioning keeps the object's versions."""
        with self._request(f"delete {key}"):
            self._s3.delete_object(**self._target(key))

    def delete_versions(self, key: str) -> None:
        """Delete all versions and delete markers of an object.

        The oldest version is deleted last, because a reader would otherwise see a newer version.
        """
        entries = [
            entry
            for page in self._version_pages(key)
            for entry in (*page.get("DeleteMarkers", ()), *page.get("Versions", ()))
            if entry["Key"] == self._file.prefix + key
        ]
        for entry in sorted(entries, key=lambda entry: entry["LastModified"], reverse=True):
            with self._request(f"delete {key}"):
                self._s3.delete_object(**self._target(key, entry.get("VersionId", "")))

    def lock(self, key: str, version: str) -> Lock:
        """Return the lock of a version."""
        with self._request(f"read the lock of {key}"):
            try:
                reply = self._s3.get_object_retention(**self._target(key, version))
            except ClientError as error:
                if error.response["ResponseMetadata"]["HTTPStatusCode"] not in _NO_LOCK_STATUSES:
                    raise
                return Lock()
        retention = reply.get("Retention", {})
        if "RetainUntilDate" not in retention:
            return Lock()
        until = int(retention["RetainUntilDate"].timestamp())
        return Lock(until, retention.get("Mode") == "COMPLIANCE")

    def set_lock(self, key: str, version: str, until: int) -> None:
        """Lock a version in compliance mode."""
        with self._request(f"lock {key}"):
            self._s3.put_object_retention(
                **self._target(key, version),
                Retention={
                    "Mode": "COMPLIANCE",
                    "RetainUntilDate": datetime.fromtimestamp(until, UTC),
                },
            )

    def _target(self, key: str, version: str = "") -> dict[str, Any]:
        target = {"Bucket": self._file.bucket, "Key": self._file.prefix + key}
        return target | {"VersionId": version} if version else target

    def _version_pages(self, prefix: str) -> Iterator[Any]:
        """List versions. On a server without versioning, each object counts as one version."""
        if self._has_versions:
            try:
                yield from self._pages("list_object_versions", prefix)
            except _UnsupportedError:
                self._has_versions = False
            else:
                return
        for page in self._pages("list_objects_v2", prefix):
            yield {"Versions": page.get("Contents", ())}

    def _pages(self, operation: Any, prefix: str) -> Iterator[Any]:
        paginator = self._s3.get_paginator(operation)
        with self._request("list the objects"):
            for page in paginator.paginate(
                Bucket=self._file.bucket, Prefix=self._file.prefix + prefix
            ):
                self._on_progress()
                yield page

    def _parse_entry(self, entry: Any) -> tuple[str, Version]:
        modified_at = int(entry["LastModified"].timestamp())
        version = Version(entry.get("VersionId", ""), entry["Size"], modified_at)
        return entry["Key"].removeprefix(self._file.prefix), version

    @contextmanager
    def _request(self, action: str) -> Iterator[None]:
        try:
            yield
        except ClientError as error:
            details = error.response.get("Error", {})
            code = details.get("Code") or "error"
            if code in {"NoSuchKey", "NoSuchVersion"}:
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT)) from error
            answer = _printable(" ".join(filter(None, (code, details.get("Message")))))
            remedy = f": {_REMEDIES[code]}" if code in _REMEDIES else ""
            message = f"cannot {action} in {self.url}: the server answers '{answer}'{remedy}"
            status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode")
            if code == "NotImplemented" or status == HTTPStatus.NOT_IMPLEMENTED:
                raise _UnsupportedError(message) from error
            is_outage = status in _OUTAGE_STATUSES or code == "RequestTimeout"
            raise (OutageError if is_outage else BucketError)(message) from error
        except (BotoCoreError, urllib3.exceptions.HTTPError) as error:
            kind = OutageError if isinstance(error, _LINK_ERRORS) else BucketError
            raise kind(f"cannot {action} in {self.url}: {_printable(str(error))}") from error
        self._on_progress()


def _printable(text: str) -> str:
    return "".join(filter(str.isprintable, text))[:_MESSAGE_MAX]


def _content_md5(data: bytes) -> str:
    return base64.b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()


def _use_content_md5(request: AWSRequest, **_: object) -> None:
    """Replace boto3's CRC32 with Content-MD5, which MinIO and other servers require for a lock."""
    assert isinstance(request.data, bytes)
    for header in ("x-amz-checksum-crc32", "x-amz-sdk-checksum-algorithm", "Content-MD5"):
        del request.headers[header]
    request.headers["Content-MD5"] = _content_md5(request.data)


@lru_cache(maxsize=1)
def connect(file: BucketFile) -> S3Client:
    """Create a client that depends on nothing but the bucket file.

    By default boto3 takes credentials and settings from files in the home directory, from the
    environment and from a cloud's instance metadata service. A backup could then be sent with
    another account's credentials, or to another server. The IO process inherits no environment
    variables from the daemon.
    """
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    core = botocore.session.Session()
    core.set_config_variable("config_file", os.devnull)
    core.set_config_variable("credentials_file", os.devnull)
    core.set_config_variable("defaults_mode", "legacy")
    core.register_component(
        "data_loader", Loader([Loader.BUILTIN_DATA_PATH], include_default_search_paths=False)
    )
    config = Config(
        signature_version="s3v4",
        # The signature covers the header Content-MD5, so hashing the data again would add nothing.
        s3={"addressing_style": "path", "payload_signing_enabled": False},
        # Many S3 servers do not support the newer checksums that boto3 sends by default.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
        proxies={"http": file.proxy, "https": file.proxy} if file.proxy else {},
        retries={"mode": "standard", "total_max_attempts": ATTEMPTS},
        connect_timeout=CONNECT_TIMEOUT_SECONDS,
        read_timeout=READ_TIMEOUT_SECONDS,
        max_pool_connections=_CONNECTIONS_MAX,
    )
    client: S3Client = boto3.Session(
        aws_access_key_id=file.access_key_id,
        aws_secret_access_key=file.secret_access_key,
        region_name=file.region,
        botocore_session=core,
    ).client(
        "s3",
        endpoint_url=file.endpoint,
        verify=file.ca_file or ssl.get_default_verify_paths().cafile or True,
        config=config,
    )
    client.meta.events.register("before-sign.s3.PutObjectRetention", _use_content_md5)
    return client
