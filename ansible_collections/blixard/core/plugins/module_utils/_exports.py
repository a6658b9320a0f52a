# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Downloads cluster state backups, support archives, VM archives, images and the files in VM backups to local files."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import os
import socket
import tarfile
from contextlib import closing
from itertools import chain
from typing import BinaryIO, Iterable, Iterator

from ansible_collections.blixard.core.plugins.module_utils._change import change_result, diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._files import atomic_write, convert_write_errors
from ansible_collections.blixard.core.plugins.module_utils._http import file_sha256

IDLE_TIMEOUT_SECONDS = 300.0
"""Idle timeout. The node reads and hashes an entire disk before it sends the first byte."""
_ZEROS = bytes(1 << 20)
_HEAD_BYTES = 5 << 20
"""Upper bound on the size of the checksums and the specification at the start of a VM archive."""
_BACKUP_HEAD = b"blixard backup 1\n"


def back_up_state(client: Client, params: dict, check_mode: bool) -> dict:
    """Write the replicated state to `dest`, unless the file already has that content."""
    dest = params["dest"]
    before = _describe_file(dest)
    if before and not params["force"]:
        return _result(dest, before, before, check_mode)
    content = client.stream("MemberService/BackupState", {}, lambda parts: b"".join(map(_data, parts)))
    line, _newline, snapshot = content[len(_BACKUP_HEAD) :].partition(b"\n")
    if content.startswith(_BACKUP_HEAD) and hashlib.sha256(snapshot).hexdigest().encode() != line:
        raise ApiError("internal", "the backup arrived incomplete or damaged")
    after = {"size": len(content), "sha256": hashlib.sha256(content).hexdigest()}
    if after != before and not check_mode:
        with atomic_write(dest) as target:
            target.write(content)
    return _result(dest, before, after, check_mode)


def save_support_archive(client: Client, params: dict, check_mode: bool) -> dict:
    """Write the diagnostics of all reachable nodes to `dest`."""
    dest = params["dest"]
    before = _describe_file(dest)
    if before and not params["force"]:
        return _result(dest, before, before, check_mode)
    method = "ProblemService/ExportSupportArchive"
    if check_mode:
        client.stream_last(method, {"dry_run": True})
        planned = diff(dest, before, {"content": "new support archive"})
        return {"changed": True, "dest": dest, "diff": planned, "msg": f"{dest} would be written"}
    with atomic_write(dest) as target:
        parts = client.stream(method, {}, list, IDLE_TIMEOUT_SECONDS)
        content = b"".join(map(_data, parts))
        after = {"size": len(content), "sha256": hashlib.sha256(content).hexdigest()}
        _verify(after["sha256"], parts[-1]["sha256"] if parts else "", "the archive")
        target.write(content)
    return dict(_result(dest, before, after, check_mode), nodes=parts[-1]["nodes"], warnings=parts[-1]["warnings"])


def export_image(client: Client, params: dict, check_mode: bool) -> dict:
    """Write an image to `dest`, unless the file already has that content."""
    dest = params["dest"]
    before = _describe_file(dest)
    if before and not params["force"]:
        return _result(dest, before, before, check_mode)
    request = {"name": params["name"], "version": params["version"] or ""}
    try:
        found = client.call("VmImageService/GetVmImage", request)["image"]
    except ApiError as error:
        if not check_mode:
            raise
        return dict(error.check_mode_result(dest), dest=dest, diff=diff(dest, before, {"image": params["name"]}))
    after = {"size": found["size_bytes"], "sha256": found["sha256"]}

    def receive(extents: Iterator[dict]) -> None:
        with atomic_write(dest) as target:
            _verify(_write(extents, target, dest), after["sha256"], "the image")

    if after != before and not check_mode:
        request["version"] = found["version"]  # pin the version, since a newer version may appear
        client.stream("VmImageService/ExportVmImage", request, receive, IDLE_TIMEOUT_SECONDS)
    return dict(_result(dest, before, after, check_mode), image=found)


def export_vm(client: Client, params: dict, check_mode: bool) -> dict:
    """Write a VM's archive to `dest`, unless the file already has the same disks and specification."""
    dest = params["dest"]
    before = _describe_archive_file(dest)
    if before and not params["force"]:
        return _result(dest, before, before, check_mode)

    def receive(parts: Iterator[dict]) -> dict:
        first = next((part for part in parts if part["total_bytes"]), None)
        if first is None:
            raise ApiError("internal", "the node sent no archive")
        after = _describe_archive(_data(first), first["total_bytes"])
        if after != before and not check_mode:
            seen = [first]
            with atomic_write(dest) as target:
                written = _write(chain([first], _track_last(parts, seen)), target, dest)
                _verify(written, seen[0]["sha256"], "the archive")
        return after

    try:
        after = client.stream("VmService/ExportVm", {"name": params["name"]}, receive, IDLE_TIMEOUT_SECONDS)
    except ApiError as error:
        if not check_mode:
            raise
        planned = {"dest": dest, "diff": diff(dest, before, {"vm": params["name"]})}
        if (error.code, error.field) != ("failed_precondition", "name"):
            return dict(planned, **error.check_mode_result(dest))
        warning = f"{error.message}. Check mode assumes that an earlier task resolves this"
        return dict(planned, changed=True, msg=f"{dest} would be written", warnings=[warning])
    return _result(dest, before, after, check_mode)


def restore_backup_file(client: Client, request: dict, dest: str, check_mode: bool) -> dict:
    """Write a file from a VM backup to `dest`, unless `dest` already has that content."""
    before = _describe_file(dest)

    def receive(parts: Iterator[dict], target: BinaryIO | None) -> dict:
        digest, size, backup, part = hashlib.sha256(), 0, "", {"sha256": ""}
        for part in parts:
            data = _data(part)
            digest.update(data)
            size, backup = size + len(data), backup or part["backup"]
            if target is not None:
                with convert_write_errors(dest):
                    target.write(data)
        _verify(digest.hexdigest(), part["sha256"], "the file")
        after = {"size": size, "sha256": part["sha256"]}
        return dict(_result(dest, before, after, check_mode), restored=backup, warnings=part["warnings"])

    def read(target: BinaryIO | None) -> dict:
        return client.stream(
            "VmService/ReadVmBackupFile", request, lambda parts: receive(parts, target), IDLE_TIMEOUT_SECONDS
        )

    # The hash is known only at the end of the stream, so an existing file is compared in a first pass.
    if before or check_mode:
        result = read(None)
        if check_mode or not result["changed"]:
            return result
    with atomic_write(dest) as target:
        return read(target)


def _track_last(parts: Iterator[dict], last: list[dict]) -> Iterator[dict]:
    for part in parts:
        last[0] = part
        yield part


def _data(part: dict) -> bytes:
    return base64.b64decode(part["data"])


def _write(extents: Iterable[dict], target: BinaryIO, dest: str) -> str:
    """Write extents as a sparse file and return the SHA-256 of the full content."""
    digest = hashlib.sha256()
    for extent in extents:
        data = _data(extent)
        for at in range(0, extent["zeros"], len(_ZEROS)):
            digest.update(memoryview(_ZEROS)[: extent["zeros"] - at])
        digest.update(data)
        with convert_write_errors(dest):  # otherwise the client would report a connection error
            target.seek(extent["zeros"], os.SEEK_CUR)
            target.write(data)
    with convert_write_errors(dest):
        target.truncate()
    return digest.hexdigest()


def _verify(sha256: str, expected: str, what: str) -> None:
    if sha256 != expected:
        raise ApiError("internal", f"{what} arrived incomplete or damaged")


def _describe_file(path: str) -> dict | None:
    if not os.path.isfile(path):
        return None
    with map_error_fields({"path": "dest"}):
        return {"size": os.path.getsize(path), "sha256": file_sha256(path)}


def _describe_archive_file(path: str) -> dict | None:
    if not os.path.isfile(path):
        return None
    with convert_write_errors(path), open(path, "rb") as source:
        return _describe_archive(source.read(_HEAD_BYTES), os.fstat(source.fileno()).st_size)


def _describe_archive(head: bytes, size: int) -> dict:
    """Summarize an archive from its first bytes, for comparison. The export time is left out."""
    try:
        with closing(tarfile.open(fileobj=io.BytesIO(head), mode="r:")) as archive:
            sums, manifest = (archive.extractfile(archive.next()).read() for _member in range(2))
        disks = [line.split()[0] for line in sums.decode().splitlines() if not line.endswith("vm.json")]
        document = json.loads(manifest)
        found = {"size": size, "disk_sha256": " ".join(disks), "spec": document["spec"]}
        if "boot_state" in document:
            found["boot_state_sha256"] = hashlib.sha256(json.dumps(document["boot_state"]).encode()).hexdigest()
        return found
    except (tarfile.TarError, AttributeError, IndexError, KeyError, TypeError, ValueError):
        return {"size": size}  # not a VM archive


def _result(dest: str, before: dict | None, after: dict, check_mode: bool) -> dict:
    return dict(change_result(f"{dest} on {socket.gethostname()}", before, after, check_mode), dest=dest, **after)
