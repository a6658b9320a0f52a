# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Values as the API shows them, and a module's options with their defaults."""

from __future__ import annotations

from ansible.module_utils.common.arg_spec import ArgumentSpecValidator


def options(spec, **given):
    """The parameters a module has when `given` is what its task says."""
    given = {name: value for name, value in given.items() if value is not None}
    checked = ArgumentSpecValidator(**spec).validate(given)
    assert not checked.error_messages, checked.error_messages
    return checked.validated_parameters


def vm(state="running", **changes):
    shown = {
        "uuid": "0199f3f2-6f5c-7a31-9c54-0d6f1c0a4b11",
        "spec": {"name": "web1", "labels": {"tier": "web"}},
        "status": {
            "state": state,
            "message": "",
            "addresses": [],
            "reboot_required": False,
            "ha": None,
            "pending_changes": [],
            "backup": {"last": None, "scheduled": False, "schedules": []},
        },
        "node": "demo1",
        "power": "running",
        "snapshots": [],
        "reverting_to": "",
        "drill": "",
    }
    shown["status"].update(changes.pop("status", {}))
    return dict(shown, **changes)


def snapshot(state="ready", **changes):
    shown = {
        "name": "s1",
        "description": "",
        "state": state,
        "created_at_ms": 1,
        "memory": False,
        "power": "stopped",
        "disk_mib": 2048,
        "code": "",
        "message": "",
    }
    return dict(shown, **changes)


def operation(state="completed", **changes):
    """The move of a VM from demo1 to demo2."""
    shown = {
        "id": "0000000a",
        "kind": "migrate_vm",
        "state": state,
        "name": "web1",
        "source": "demo1",
        "target": "demo2",
        "way": "live",
        "message": "",
        "notes": [],
        "progress": {
            "bytes_done": 9,
            "bytes_total": 9,
            "bytes_per_second": 0,
            "downtime_ms": 240,
        },
        "seconds_left": 0,
        "created_at_ms": 1000,
        "since_ms": 13300,
        "steps": [],
    }
    return dict(shown, **changes)


def node(state="active", **changes):
    shown = {"name": "demo1", "state": state, "reason": "", "vms": 2, "silent_since_ms": 0}
    return dict(shown, **changes)


def plan(state="completed", failed="", **changes):
    """The drain of demo1: a VM goes to demo2, another one is shut down. `failed`: why the first cannot."""
    step = {"reason": failed, "state": "failed" if failed else "done", "operation": "", "bytes": 0}
    device = "it has a device of its host"
    steps = [
        dict(step, name="web1", way="live", target="demo2", bytes=1288490189),
        dict(step, name="gpu1", way="shut_down", target="", reason=device, state="done"),
    ]
    return operation(state, **dict({"kind": "drain_node", "name": "", "target": "", "steps": steps}, **changes))


def applied(changed=True, seen=None, **changes):
    reply = {
        "changed": changed,
        "before": "",
        "after": "name: web1\n",
        "actions": [],
        "vm": seen,
        "reboot_required": False,
    }
    return dict(reply, **changes)


def waited(seen, line="", ms=600):
    return {"vm": seen, "console_line": line, "waited_ms": ms}


def image(**changes):
    shown = {
        "name": "tiny",
        "version": "1",
        "sha256": "ab" * 32,
        "format": "raw",
        "size_bytes": 13200000,
        "virtual_size_bytes": 13200000,
        "metadata": {},
        "holders": ["demo1"],
        "created_at_ms": 1,
        "used_by": 0,
        "is_iso": False,
    }
    return dict(shown, **changes)


def compared(changed=False, needs_content=False, seen=None, before="", after=""):
    return {
        "changed": changed,
        "needs_content": needs_content,
        "before": before,
        "after": after,
        "image": seen,
    }
