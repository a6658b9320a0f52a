# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Runs programs in a guest and copies files to and from it, through its guest agent.

All functions raise ApiError. Its field is ``agent`` if the agent is not connected or does not
answer, and ``name`` if the VM does not exist or is not running.
"""

from __future__ import annotations

import base64
import hashlib
import os
import tempfile
from typing import Callable, Iterator, Mapping, NamedTuple, Sequence

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._files import atomic_write, convert_write_errors
from ansible_collections.blixard.core.plugins.module_utils._http import file_sha256, file_size

STDIN_BYTES_MAX = 1 << 20
"""The daemon refuses more input. Copy a file into the guest instead."""
COPY_IDLE_TIMEOUT_SECONDS = 300.0
"""Idle timeout. The guest hashes the entire file before the last item of the stream."""


class ExecResult(NamedTuple):
    """How a program ended. After a signal `rc` is 128 plus its number, as in a shell."""

    rc: int
    stdout: bytes
    stderr: bytes
    signal: int
    truncated: bool


class GuestFile(NamedTuple):
    """A file in a guest."""

    size: int
    mode: int
    sha256: str


def run(
    client: Client,
    name: str,
    command: Sequence[str],
    stdin: bytes = b"",
    environment: Mapping[str, str] | None = None,
    timeout: int = 60,
) -> ExecResult:
    """Run `command` as root, without a shell, at most once. It is killed after `timeout` seconds.

    :raises ApiError: with the output so far as text in `partial`.
    """
    request = {
        "name": name,
        "command": list(command),
        "stdin": base64.b64encode(stdin).decode("ascii"),
        "environment": dict(environment or {}),
        "timeout_seconds": timeout,
    }
    output = {"stdout": bytearray(), "stderr": bytearray()}

    def collect(items: Iterator[dict]) -> dict:
        last: dict = {}
        for last in items:
            for stream, data in output.items():
                data.extend(base64.b64decode(last[stream]))
        if not last.get("exited"):
            raise ApiError("internal", f"the node did not report how the program in {name} ended")
        return last

    try:
        idle_timeout = timeout + client.timeout
        end = client.stream("VmService/ExecInVm", request, collect, idle_timeout, once=True)
    except ApiError as error:
        error.partial = {key: data.decode("utf-8", "replace") for key, data in output.items()}
        raise
    return ExecResult(
        rc=128 + end["signal"] if end["signal"] else end["exit_code"],
        stdout=bytes(output["stdout"]),
        stderr=bytes(output["stderr"]),
        signal=end["signal"],
        truncated=end["truncated"],
    )


def put_file(client: Client, name: str, source: str, path: str, mode: int = 0o644) -> GuestFile:
    """Replace the guest's file at the absolute `path` with the local file `source`, atomically."""
    size, sha256 = file_size(source), file_sha256(source)
    request = {"name": name, "path": path, "mode": mode, "size_bytes": size, "sha256": sha256}
    reply = client.upload("VmService/CopyToVm", request, source, size)
    return GuestFile(reply["size_bytes"], reply["mode"], reply["sha256"])


def put_bytes(client: Client, name: str, data: bytes, path: str, mode: int = 0o644) -> GuestFile:
    """Like `put_file`, for content in memory."""
    with convert_write_errors(tempfile.gettempdir()), tempfile.NamedTemporaryFile() as source:
        source.write(data)
        source.flush()
        return put_file(client, name, source.name, path, mode)


def read_file(client: Client, name: str, path: str, write: Callable[[bytes], object]) -> GuestFile:
    """Pass the guest's file to `write` in pieces, and verify its checksum.

    :raises ApiError: not_found with field ``path`` if there is no such file.
    """

    def receive(items: Iterator[dict]) -> GuestFile:
        digest = hashlib.sha256()
        last: dict = {}
        for last in items:
            data = base64.b64decode(last["data"])
            digest.update(data)
            write(data)
        if last.get("sha256") != digest.hexdigest():
            raise ApiError("internal", f"{path} from {name} arrived incomplete or damaged")
        return GuestFile(last["size_bytes"], last["mode"], last["sha256"])

    request = {"name": name, "path": path}
    return client.stream("VmService/CopyFromVm", request, receive, COPY_IDLE_TIMEOUT_SECONDS, once=True)


def fetch_file(
    client: Client, name: str, path: str, destination: str, mode: int | None = None
) -> GuestFile:
    """Replace the local file `destination` with the guest's file, atomically.

    :param mode: by default the guest's, reduced by `local_mode`.
    """
    with atomic_write(destination) as target:

        def write(data: bytes) -> None:
            with convert_write_errors(destination):  # otherwise the client would report a connection error
                target.write(data)

        found = read_file(client, name, path, write)
        os.fchmod(target.fileno(), local_mode(found.mode) if mode is None else mode)
    return found


def local_mode(mode: int) -> int:
    """Restrict a guest file's mode. A guest must not make a local file setuid or writable by others."""
    return mode & 0o755
