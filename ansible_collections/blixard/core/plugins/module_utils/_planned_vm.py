# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Builds the VM that check mode returns when the cluster cannot plan it, for example if its image is missing."""

from __future__ import annotations

from typing import Iterable

from ansible_collections.blixard.core.plugins.module_utils._change import diff


def planned_vm(request: dict, fields: Iterable[str]) -> dict:
    """Return a VM with the keys of a real VM, from an ApplyVm request. Unknown `fields` of its spec are None."""
    spec = {**dict.fromkeys(fields), "labels": request.get("add_labels", {}), "nics": [], "disks": [], **request["spec"]}
    home = request.get("on_node", "").strip("*")
    return {
        "uuid": "",
        "spec": dict(spec, user_data=""),
        "status": {
            "state": "creating",
            "message": "",
            "addresses": [],
            "since_ms": 0,
            "reboot_required": False,
            "agent_connected": False,
            "vcpus": 0,
            "memory_mib": 0,
            "machine": "",
            "protection": None,
            "disk_damage": "",
            "ha": None,
            "crash_restarts": 0,
            "root_disk_lost": False,
            "lost_volumes": [],
            "lost_firmware_state": [],
            "unexamined": False,
            "rolled_back": False,
            "backup": {"last": None, "scheduled": False, "schedules": []},
            "streaming": False,
            "live_copy": None,
            "devices": [],
            "pool": "",
            "pending_changes": [],
        },
        "node": home,
        "power": "running" if request["state"] in ("started", "restarted") else "stopped",
        "image": spec["image"] or "",
        "image_sha256": "",
        "user_data_sha256": "",
        "revision": 0,
        "created_at_ms": 0,
        "snapshots": [],
        "reverting_to": "",
        "tenant": request.get("tenant", ""),
        "platform": 0,
        "home": home,
        "drill": "",
        "was_undeleted": False,
    }


def requested_changes(request: dict, vm: dict | None) -> dict:
    """Return a diff of the values that an ApplyVm request sets. `vm` is the existing VM, or None."""
    after = dict(request["spec"])
    options = ("tenant", "on_node", "clone_of", "from_snapshot", "new_name", "new_tenant", "add_labels", "remove_labels")
    after.update({key.replace("on_node", "node"): request[key] for key in options if request.get(key)})
    if request["state"] != "present":
        after["power"] = {"started": "running", "restarted": "running"}.get(request["state"], request["state"])
    before = None
    if vm:
        current = {**vm["spec"], **{key: vm.get(key) for key in ("tenant", "node", "power")}}
        before = {key: current[key] for key in after if key in current and key != "user_data"}
    if after.get("user_data"):
        after["user_data"] = "(hidden)"
    return diff("vm " + after["name"], before, after)
