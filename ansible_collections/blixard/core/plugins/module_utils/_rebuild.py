# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Carries out a task of blixard_vm whose image differs from the VM's, with on_image_change=rebuild."""

from __future__ import annotations

import re
from typing import Callable

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._image_catalog import NOT_PULLED, pull
from ansible_collections.blixard.core.plugins.module_utils._text import mib

_REBUILD = "VmService/RebuildVm"
_OFF = ("stopped", "stopping", "failed")
_SEPARATE_OPTIONS = ("deletion_protection", "pool")
"""Options whose change can forbid a rebuild that the dry run has accepted."""


def rebuild(client: Client, params: dict, check_mode: bool, apply: Callable[[dict, bool], dict]) -> dict:
    """Rebuild the VM and return the task's result.

    :param apply: makes the VM match some options, apart from a change of the image. Its flag asks for a dry run.
    """
    image = params["image"]
    if params["state"] == "paused":
        raise ApiError("invalid_argument", "a rebuild cannot be combined with state=paused", field="state")
    # The other options come first, so that the new guest boots with the task's user data and disk size.
    step = dict(params, image=None, state="present", wait=True, wait_for=None, wait_for_console=None, first_boot_only=True)
    result = apply(step, True)
    for option in _SEPARATE_OPTIONS:
        if f"update {option}" in result["actions"]:
            raise ApiError("invalid_argument", "cannot change along with a rebuild: use a separate task", field=option)
    warnings = _check(client, params, result["vm"], check_mode)
    if not check_mode:
        result = apply(step, False)
    vm = result["vm"]
    request = {"name": vm["spec"]["name"], "image": image}
    was_on = vm["status"]["state"] not in _OFF and vm["power"] != "stopped"
    state = "started" if was_on and params["state"] == "present" else params["state"]
    try:
        if result["changed"] and not check_mode:  # new user data or memory changes the warnings
            warnings = _check(client, params, vm, check_mode)
        kept = list(result.get("warnings", ()))
        if "update firmware" in result["actions"]:
            kept.append("the former root disk needs the former firmware: change it back before a return to that disk")
        result.update(changed=True, warnings=[*kept, *warnings], old_disk="")
        if not check_mode:
            if vm["status"]["state"] != "failed":
                apply(dict(step, state="stopped"), False)
            result["old_disk"] = _commit(client, request, was_on)
            last = apply(dict(params, state=state), False)
            result.update({key: last[key] for key in ("vm", "node", "console_line", "waited")})
    except ApiError as error:
        error.partial = result
        raise
    result["diff"]["after"] = re.sub(r"(?m)^image: .*$", lambda line: f"image: {image}", result["diff"]["after"])
    verb = "would be" if check_mode else "was" if params["wait"] else "is being"
    message = f"{request['name']} {verb} rebuilt from {image}"
    if result["old_disk"]:
        message += f"; the former root disk is old disk {result['old_disk']}"
    return dict(result, actions=[*result["actions"], "rebuild"], reboot_required=False, restart_fields=[], msg=message)


def _check(client: Client, params: dict, vm: dict, check_mode: bool) -> list[str]:
    """Raise any refusal while the guest still runs, and return the warnings."""
    dry_run = {"name": vm["spec"]["name"], "image": params["image"], "dry_run": True}
    if params["disk"] is not None:
        dry_run["assumed_disk_mib"] = mib("disk", params["disk"])
    try:
        return client.call(_REBUILD, dry_run)["warnings"]
    except ApiError as error:
        if check_mode:
            return error.check_mode_result(dry_run["name"])["warnings"]
        if error.reason != NOT_PULLED:
            raise
    pull(client, params["image"])
    return client.call(_REBUILD, dry_run)["warnings"]


def _commit(client: Client, request: dict, was_on: bool) -> str:
    """Return the ID of the former root disk. After a refusal, the guest runs again from that disk."""
    try:
        return client.call(_REBUILD, request)["old_disk"]
    except ApiError:
        if was_on:
            client.call("VmService/StartVm", {"name": request["name"]})
        raise
