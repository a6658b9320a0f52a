# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Runs a task's program in a guest, unless a file shows that its work is done."""

from __future__ import annotations

import shlex

from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._guest import ExecResult, run
from ansible_collections.blixard.core.plugins.module_utils._text import string_map
from ansible_collections.blixard.core.plugins.module_utils._vm import wait_for_agent

_NOT_RUN = ExecResult(rc=0, stdout=b"", stderr=b"", signal=0, truncated=False)


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Run the program and return the task result.

    :raises ApiError: also if the program fails, with its output in `partial`.
    """
    name = params["name"]
    command = ["/bin/sh", "-c", params["shell"]] if params["shell"] else params["argv"]
    if not command:
        raise ApiError("invalid_argument", "a program to run is required", field="argv")
    if params["exec_timeout"] < 1:
        raise ApiError("invalid_argument", "must be 1 or more", field="exec_timeout")
    environment = string_map("env", params["env"])
    unreachable = wait_for_agent(client, params, check_mode)
    done = "" if unreachable else _skip_reason(client, params)
    if done:
        return dict(_output(_NOT_RUN), changed=False, msg=f"not run, because {done} in {name}")
    result = {"changed": True, "diff": diff(f"vm {name}", None, f"$ {shlex.join(command)}\n")}
    if check_mode:
        message = f"{command[0]} would run in {name}"
        return dict(result, **_output(_NOT_RUN), msg=message, warnings=unreachable)
    option = "shell" if params["shell"] else "argv"
    with map_error_fields({"command": option, "environment": "env", "timeout_seconds": "exec_timeout"}):
        stdin = (params["stdin"] or "").encode("utf-8", "surrogateescape")
        end = run(client, name, command, stdin, environment, params["exec_timeout"])
    result.update(_output(end), msg=f"{command[0]} in {name} {_describe_exit(end)}")
    if end.rc or end.truncated:
        raise ApiError("failed_precondition", result["msg"]).with_partial(result)
    return result


def _skip_reason(client: Client, params: dict) -> str:
    """Return the reason to skip the program, or an empty string."""

    def exists(path: str) -> bool:
        return run(client, params["name"], ["test", "-e", path]).rc == 0

    if params["creates"] and exists(params["creates"]):
        return f"{params['creates']} exists"
    if params["removes"] and not exists(params["removes"]):
        return f"{params['removes']} does not exist"
    return ""


def _output(end: ExecResult) -> dict:
    result: dict = {"rc": end.rc}
    for stream, data in (("stdout", end.stdout), ("stderr", end.stderr)):
        result[stream] = data.decode("utf-8", "replace").rstrip("\r\n")
        result[f"{stream}_lines"] = result[stream].splitlines()
    return result


def _describe_exit(end: ExecResult) -> str:
    if end.truncated:
        return "was killed because its output exceeded the limit"
    return f"was killed by signal {end.signal}" if end.signal else f"exited with {end.rc}"
