# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Copies a task's file to or from a guest, if content or mode differ."""

from __future__ import annotations

import hashlib
import os
import re
import socket
import stat

from ansible_collections.blixard.core.plugins.module_utils._change import change_result, diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._guest import (
    COPY_IDLE_TIMEOUT_SECONDS,
    GuestFile,
    fetch_file,
    local_mode,
    put_bytes,
    put_file,
    read_file,
    run,
)
from ansible_collections.blixard.core.plugins.module_utils._http import file_sha256
from ansible_collections.blixard.core.plugins.module_utils._vm import wait_for_agent

NEW_MODE = 0o644
_DESCRIBE = 'test -f "$1" && stat -L -c "%s %a" "$1" && sha256sum <"$1"'
_DESCRIPTION = re.compile(rb"([0-9]{1,19}) ([0-7]{1,4})\n([0-9a-f]{64}) ")


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Copy the file if needed and return the task result.

    :raises ApiError: if an API call or access to a local file fails.
    """
    mode = _parse_mode(params["mode"])
    if params["src"] is None and params["content"] is None:
        raise ApiError("invalid_argument", "src or content is required", field="src")
    copy, in_guest = (_to_vm, "dest") if params["direction"] == "to_vm" else (_from_vm, "src")
    if not params[in_guest].startswith("/"):
        raise ApiError("invalid_argument", "a path in the guest must be absolute", field=in_guest)
    unreachable = wait_for_agent(client, params, check_mode)
    if unreachable:
        return _assumed_result(params, unreachable)
    return copy(client, params, mode, check_mode)


def _to_vm(client: Client, params: dict, mode: int | None, check_mode: bool) -> dict:
    name, dest = params["name"], params["dest"]
    if params["content"] is None:
        put, source = put_file, params["src"]
        wanted = _stat_local_file("src", source)
    else:
        put, source = put_bytes, params["content"].encode("utf-8", "surrogateescape")
        wanted = GuestFile(len(source), NEW_MODE, hashlib.sha256(source).hexdigest())
    with map_error_fields({"path": "dest"}):
        before = _stat_guest_file(client, name, dest)
        after = _desired_file(before, wanted._replace(mode=NEW_MODE), mode, params["force"])
        if after != before and not after.mode:  # the API would treat mode 0 as 0644
            raise ApiError(
                "invalid_argument", f"{dest} has mode 0000, which cannot be preserved: set a mode", field="mode"
            )
        if after != before and not check_mode:
            after = put(client, name, source, dest, after.mode)
    return _result(f"{dest} in {name}", before, after, check_mode)


def _from_vm(client: Client, params: dict, mode: int | None, check_mode: bool) -> dict:
    name, src, dest = params["name"], params["src"], os.path.expanduser(params["dest"])
    before = _stat_local_file("dest", dest) if os.path.isfile(dest) else None
    with map_error_fields({"path": "src"}):
        wanted = _stat_guest_file(client, name, src)
        if wanted is None:
            missing = f"{src} does not exist in {name}"
            if not check_mode:
                raise ApiError("not_found", missing, field="path")
            return _assumed_result(params, [f"{missing}. Check mode assumes that an earlier task creates it"])
        after = _desired_file(before, wanted._replace(mode=local_mode(wanted.mode)), mode, params["force"])
        if after != before and not check_mode:
            after = fetch_file(client, name, src, dest, after.mode)._replace(mode=after.mode)
    return _result(f"{dest} on {socket.gethostname()}", before, after, check_mode)


def _desired_file(before: GuestFile | None, wanted: GuestFile, mode: int | None, force: bool) -> GuestFile:
    if before and not force:
        return before
    return wanted._replace(mode=mode or (before or wanted).mode)


def _stat_guest_file(client: Client, name: str, path: str) -> GuestFile | None:
    """Describe a guest file, or return None if it is missing.

    The guest computes the hash if possible, because reading the file through the guest agent is much slower.
    """
    try:
        end = run(client, name, ["/bin/sh", "-c", _DESCRIBE, "sh", path], timeout=int(COPY_IDLE_TIMEOUT_SECONDS))
    except ApiError as error:
        if error.code != "permission_denied":  # a policy may forbid programs and allow copies
            raise
    else:
        found = _DESCRIPTION.match(end.stdout)
        if found:
            return GuestFile(int(found[1]), int(found[2], 8), found[3].decode())
    try:
        return read_file(client, name, path, lambda data: None)
    except ApiError as error:
        if (error.code, error.field) != ("not_found", "path"):
            raise
        return None


def _stat_local_file(option: str, path: str) -> GuestFile:
    with map_error_fields({"path": option}):
        sha256 = file_sha256(path)
    found = os.stat(path)
    return GuestFile(found.st_size, stat.S_IMODE(found.st_mode), sha256)


def _parse_mode(value: object) -> int | None:
    if value is None:
        return None
    # YAML reads an unquoted 0644 as octal already.
    mode = int(value, 8) if isinstance(value, str) and re.fullmatch("[0-7]+", value) else value
    if isinstance(mode, bool) or not isinstance(mode, int) or not 0 < mode <= 0o7777:
        raise ApiError("invalid_argument", f"{value!r} is not an octal mode from '0001' to '7777'", field="mode")
    return mode


def _assumed_result(params: dict, warnings: list[str]) -> dict:
    changes = diff(params["dest"], None, {"source": params["src"] or "(the option content)"})
    return {"changed": True, "diff": changes, "msg": f"{params['dest']} would be written", "warnings": warnings}


def _result(subject: str, before: GuestFile | None, after: GuestFile, check_mode: bool) -> dict:
    return dict(
        change_result(subject, before and _diff_fields(before), _diff_fields(after), check_mode), **_diff_fields(after)
    )


def _diff_fields(file: GuestFile) -> dict:
    return {"size": file.size, "mode": f"{file.mode:04o}", "sha256": file.sha256}
