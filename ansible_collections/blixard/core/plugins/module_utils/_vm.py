# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Applies the options of blixard_vm with as few API calls as possible, and lists VMs."""

from __future__ import annotations

import base64
import re
import time

from ansible_collections.blixard.core.plugins.module_utils._conflicts import call_despite_conflicts
from ansible_collections.blixard.core.plugins.module_utils._console_tail import (
    GUEST_CONDITIONS,
    READ_SECONDS,
    TAIL_BYTES,
    describe_console,
)
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._home_node import migrate_home
from ansible_collections.blixard.core.plugins.module_utils._image_catalog import NOT_PULLED, pull
from ansible_collections.blixard.core.plugins.module_utils._planned_vm import planned_vm, requested_changes
from ansible_collections.blixard.core.plugins.module_utils._rebuild import rebuild
from ansible_collections.blixard.core.plugins.module_utils._text import (
    brief_line,
    mbit_per_second,
    mib,
    mib_per_second,
    seconds,
    string_map,
)
from ansible_collections.blixard.core.plugins.module_utils._usage import with_space, with_vm_usage
from ansible_collections.blixard.core.plugins.module_utils._vm_fields import KINDS, SPEC_FIELDS
from ansible_collections.blixard.core.plugins.module_utils._vm_suboptions import complete_suboptions
from ansible_collections.blixard.core.plugins.module_utils._vm_user_data import with_user_data

_KIND_PARSERS = {"size": mib, "duration": seconds, "byte_rate": mib_per_second, "bit_rate": mbit_per_second}
_PARSERS = {
    "labels": string_map,
    **{option: _KIND_PARSERS[kind] for option, kind in KINDS.items() if kind in _KIND_PARSERS},
}
"""Option of the module -> the function that converts its value for the API."""

STATE_ALIASES = {"running": "started"}

STATE_CONDITIONS = {
    "started": "running",
    "stopped": "stopped",
    "present": "defined",
    "absent": "absent",
    "paused": "paused",
    "restarted": "running",
}
"""State -> the condition under which it has been reached."""

_CHANGE_CONDITIONS = ("updated", "disks_moved", "applied")

EXCLUDED_CONDITIONS = {
    "started": ("stopped", "absent", "paused"),
    "stopped": ("running", "absent", "address", "paused", "agent", "cloud_init"),
    "present": ("absent",),
    "absent": ("running", "stopped", "defined", "address", "console", "paused", "agent", "detached", "cloud_init", *_CHANGE_CONDITIONS),
    "paused": ("running", "stopped", "absent", "address", "agent", "cloud_init"),
    "restarted": ("stopped", "absent", "paused"),
}
"""State -> conditions that it excludes, so that waiting for them could only time out."""

WAIT_MARGIN_SECONDS = 10.0
"""Added to the client's timeout, so that the daemon's own wait timeout expires first."""


def ensure(client, params, check_mode):
    """Make one VM match `params` and return the task result.

    The daemon compares the states and describes the change. This function decides only whether to wait.

    :raises ApiError: with the result so far in `partial` once a change was applied.
    """
    params = dict(params, state=STATE_ALIASES.get(params["state"], params["state"]))
    try:
        return _ensure_settings(client, params, check_mode)
    except ApiError as error:
        if error.reason != "rebuild_required" or params.get("on_image_change") != "rebuild":
            raise
    return rebuild(client, params, check_mode, lambda options, dry_run: _ensure_settings(client, options, dry_run))


def _ensure_settings(client, params, check_mode):
    name, state = params["name"], params["state"]
    conditions = _conditions(params)
    params, warnings = complete_suboptions(params, lambda vm_name: find(client, vm_name))
    if state == "present" and "cloud_init" in conditions:
        warnings += _require_started(client, params, check_mode)
    request = _request(with_user_data(params), check_mode)
    began = time.monotonic()
    try:
        reply, pulled = _apply(client, request, check_mode, params["wait_timeout"])
    except ApiError as error:
        if not check_mode:
            raise
        if error.field == "spec.image" and params["image"] is None:
            error.code = "not_found"  # the VM does not exist, and creating it needs an image
        assumed = error.check_mode_result(name)
        if error.reason == NOT_PULLED:
            message = "{0} would be created after pulling {1} from the image catalogue".format(name, params["image"])
            assumed.update(msg=message, warnings=[message + ", unless an earlier task creates the image"])
        changes = requested_changes(request, find(client, name))
        return {
            **_result(name, _PLACEHOLDER_REPLY),
            **assumed,
            **_planned_result(request, _PLACEHOLDER_REPLY),
            "diff": changes,
        }
    if "create" in reply["actions"] and params["ssh_keys"] and params["nics"] is None:
        warnings.append("SSH cannot reach {0} on the default network, user: choose nat or a bridge in nics".format(name))
    result = _result(name, dict(reply, warnings=[*reply.get("warnings", ()), *warnings]))
    if params["new_name"] and not (check_mode and "rename" in reply["actions"]):
        params = dict(params, name=params["new_name"])
        result["diff"]["after_header"] = "vm " + params["name"]
    console_line = ""
    if params["wait"] and not check_mode and reply["before"]:
        try:
            _wait_updated(client, params, request["update_mask"], result)
        except ApiError as error:
            error.partial = result
            raise
    if params["wait"] and not check_mode and not _meets_conditions(result["vm"], conditions):
        try:
            waited = _wait(client, params, conditions)
        except ApiError as error:
            error.partial = result
            raise
        console_line = brief_line(waited["console_line"])
        result["vm"] = waited["vm"]
        result["waited"] += waited["waited_ms"] / 1000.0
        result["console_line"] = console_line
        if waited["vm"]:
            result["node"] = waited["vm"]["node"]
    if params["wait"] and not check_mode and "update disks" in reply["actions"]:
        _wait_detached(client, params, result)
    for change in _pending_changes(result["vm"], ("failed", "waiting", "moving")):
        result.setdefault("warnings", []).append("{0}: {1}".format(params["name"], change["message"]))
    result["msg"] = _message(params, reply, result, check_mode, time.monotonic() - began)
    if pulled:
        result["msg"] += "; pulled {0} from the image catalogue".format(params["image"])
    if state != "absent":
        migrate_home(client, params, check_mode, result)
        if check_mode and result["vm"] is None:
            result.update(_planned_result(request, reply))
    return result


def _require_started(client, params, check_mode):
    """Refuse to wait for cloud-init in a VM that stays stopped. Check mode only returns a warning."""
    vm = find(client, params["name"]) or (params["new_name"] and find(client, params["new_name"]))
    if vm and vm["power"] != "stopped":
        return []
    name = vm["spec"]["name"] if vm else params["name"]
    message = "{0} is not started, so cloud-init cannot finish: add state=started".format(name)
    if check_mode:
        return [message + ", unless an earlier task starts the VM"]
    raise ApiError("failed_precondition", message, field="wait_for")


def _apply(client, request, check_mode, wait_timeout):
    """Call ApplyVm. Return the reply, and whether the VM's image was pulled from the catalogue first."""
    try:
        return _apply_after_volume_moves(client, request, wait_timeout), False
    except ApiError as error:
        if check_mode or error.reason != NOT_PULLED:
            raise
    pulled = pull(client, request["spec"]["image"])["changed"]
    try:
        return _apply_after_volume_moves(client, request, wait_timeout), pulled
    except ApiError as error:
        raise error.with_partial({"changed": pulled})


def _apply_after_volume_moves(client, request, wait_timeout):
    """Repeat ApplyVm while volumes move to the VM's node. The daemon delays each refusal."""
    deadline = time.monotonic() + wait_timeout
    while True:
        try:
            return call_despite_conflicts(client, "VmService/ApplyVm", request)
        except ApiError as error:
            if error.reason != "volume_moving":
                raise
            if time.monotonic() >= deadline:
                raise error.with_partial({"changed": True})


def _planned_result(request, reply):
    """Return the check mode result for a new VM."""
    vm = reply.get("planned") or planned_vm(request, SPEC_FIELDS.values())
    return {"vm": vm, "node": vm["node"]}


def _pending_changes(vm, states, fields=None):
    """Return a VM's changes in some states, optionally only those of `fields`."""
    return [
        change
        for change in (vm["status"]["pending_changes"] if vm else ())
        if change["state"] in states and (fields is None or set(fields) & set(change["fields"]))
    ]


def _wait_updated(client, params, fields, result):
    """Wait until the node has applied the task's fields.

    :raises ApiError: with the node's reason, also if an earlier task has requested the change.
    """
    if _pending_changes(result["vm"], ("applying",), fields):
        try:
            waited = _wait(client, dict(params, wait_for_console=None), ["updated"])
        except ApiError as error:
            # A guest that is slow to release a volume causes only the warning of `_wait_detached`.
            only_disks = error.code == "deadline_exceeded" and _own_actions(result) == ["update disks"]
            if only_disks and _holds_removed_volume(client, result["vm"]):
                return
            raise
        result["vm"] = waited["vm"]
        result["waited"] += waited["waited_ms"] / 1000.0
    failed = _pending_changes(result["vm"], ("failed",), fields)
    if "user_data" in fields:  # The guest still accepts a withdrawn key or password.
        failed += _pending_changes(result["vm"], ("waiting",), ("ssh_keys", "password"))
    if failed:
        message = "VM {0}: {1}".format(params["name"], failed[0]["message"])
        raise ApiError("failed_precondition", message, reason="change_failed")


def _holds_removed_volume(client, vm):
    held = client.call("VolumeService/ListVolumes", {"vm": vm["spec"]["name"]})["volumes"]
    return len(held) > len(vm["spec"]["disks"])


def _wait_detached(client, params, result):
    """Wait until removed volumes are detached, so that the next task can delete or attach them.

    A guest may hold a volume until a later task stops the guest, so a timeout is only a warning.
    """
    if result["vm"]["status"]["state"] in ("paused", "failed"):
        params = dict(params, wait_timeout=0.1)  # a paused or failed guest releases nothing
    try:
        waited = _wait(client, dict(params, wait_for_console=None), ["detached"])
    except ApiError as error:
        warning = "{0} may still hold a removed volume: {1}".format(params["name"], error.message)
        result.setdefault("warnings", []).append(warning)
    else:
        result["vm"] = waited["vm"]
        result["waited"] += waited["waited_ms"] / 1000.0


def wait_for_agent(client, params, check_mode):
    """Wait for the guest agent of a running VM. In check mode, return a warning if the VM is not running.

    :raises ApiError: deadline_exceeded. Other problems are left to the call that needs the guest agent.
    """
    name = params["name"]
    vms = _list_by_name(client, name)
    if not vms or vms[0]["status"]["state"] in ("stopped", "paused", "failed"):
        warning = "{0} is not running. Check mode assumes that an earlier task starts it"
        return [warning.format(name)] if check_mode else []
    if params["wait"] and not _meets_conditions(vms[0], ["running", "agent"]):
        _wait(client, dict(params, wait_for_console=None), ["agent"])
    return []


def info(client, params):
    """Return the VMs that match all given filters."""
    labels = string_map("labels", params["labels"])
    tenant = params.get("tenant")
    if params["name"]:
        vms = _list_by_name(client, params["name"])
        vms = [vm for vm in vms if not params["node"] or vm["node"] == params["node"]]
        vms = [vm for vm in vms if not tenant or vm["tenant"] == tenant]
        vms = [vm for vm in vms if labels.items() <= vm["spec"]["labels"].items()]
    else:
        request = {"node": params["node"] or "", "labels": labels}
        if tenant:
            request["tenant"] = tenant
        vms = client.call("VmService/ListVms", request)["vms"]
    # The API returns no user data. As the value of an option, its empty string would erase the user data.
    vms = [dict(vm, spec=dict(vm["spec"], user_data=None)) if vm.get("user_data_sha256") else vm for vm in vms]
    count = "1 VM" if len(vms) == 1 else "{0} VMs".format(len(vms))
    result = {"changed": False, "vms": vms, "without_backup_schedule": _without_backup_schedule(vms), "msg": count}
    return with_vm_usage(client, with_space(client, result, "vms", params), params.get("usage"))


def _without_backup_schedule(vms):
    """Return the names of the VMs that no schedule backs up."""
    eligible = [vm for vm in vms if not vm["drill"] and vm["status"]["state"] != "deleting"]
    return [vm["spec"]["name"] for vm in eligible if not vm["status"]["backup"]["scheduled"]]


def find(client, name):
    """Return the named VM, or None."""
    return next(iter(_list_by_name(client, name)), None)


def wait_until(client, params, condition):
    """Wait until the VM meets the condition. Return the VM, or None if it is absent.

    :raises ApiError: after `wait_timeout`.
    """
    return _wait(client, dict(params, wait_for_console=None), [condition]).get("vm")


def _list_by_name(client, name):
    try:
        vm = client.call("VmService/GetVmStatus", {"name": name})["vm"]
    except ApiError as error:
        if error.code == "not_found":
            return []
        raise
    return [vm]


def _conditions(params):
    """Return the API conditions to wait for, without duplicates."""
    state, text = params["state"], params["wait_for_console"]
    asked = list(params["wait_for"] or [])
    if not params["wait"] and (asked or text):
        field = "wait_for" if asked else "wait_for_console"
        raise ApiError("invalid_argument", "has no effect with wait=false", field=field)
    if text and "console" not in asked:
        asked.append("console")
    if "console" in asked and not text:
        message = "console requires wait_for_console, the text to wait for"
        raise ApiError("invalid_argument", message, field="wait_for")
    for condition in asked:
        if condition in EXCLUDED_CONDITIONS[state]:
            message = "the condition {0} cannot be met with state={1}".format(condition, state)
            raise ApiError("invalid_argument", message, field="wait_for")
    return list(dict.fromkeys([STATE_CONDITIONS[state], *asked]))


def _request(params, check_mode):
    spec, mask = {"name": params["name"]}, []
    # The specification is ignored for a VM that is to be deleted.
    for option, field in SPEC_FIELDS.items() if params["state"] != "absent" else ():
        if params[option] is not None:
            spec[field] = _value(option, params[option])
            mask.append(field)
    request = {
        "spec": spec,
        "update_mask": mask,
        "state": params["state"],
        "dry_run": check_mode,
        "force": params["force"],
    }
    request.update({flag: True for flag in ("data_lost", "allow_unprotected") if params[flag]})
    if params["first_boot_only"] and "user_data" in mask:
        request["first_boot_only"] = True
    if params.get("selector"):  # set by blixard_vms
        request["selector"] = params["selector"]
    if params["stop_timeout"] is not None:
        request["stop_timeout_seconds"] = params["stop_timeout"]
    if "labels" in mask and not params["purge_labels"]:
        mask.remove("labels")
        request["add_labels"] = spec.pop("labels")
    unless_absent = () if params["state"] == "absent" else ("clone_of", "from_snapshot", "remove_labels")
    for option in (*unless_absent, "new_name", "tenant", "new_tenant", "backups_from"):
        if params[option] is not None:
            request[option] = params[option]
    if params["node"] is not None and params["state"] != "absent":
        request["on_node"] = params["node"]
    return request


def _value(option, value):
    if option in _PARSERS:
        return _PARSERS[option](option, value)
    if option == "placement":
        labels = string_map("placement.node_labels", value["node_labels"])
        return dict(value, node_labels=labels)
    if option == "protect":
        return {"copies": value["copies"], "every_seconds": seconds("protect.every", value["every"])}
    if option == "nics":
        return [_nic(nic) for nic in value]
    if option == "disks":
        return [_disk(at, disk) for at, disk in enumerate(value)]
    return value


def static_addresses(nic):
    """Return the static addresses of an item of the option `nics`."""
    single = [nic["address"]] if "/" in (nic["address"] or "") else []
    return [*single, *(nic.get("static_addresses") or ())]


def _nic(nic):
    found = {"network": nic["network"], "mac": nic["mac"] or ""}
    static = static_addresses(nic)
    if nic["address"] and "/" not in nic["address"]:
        found["address"] = nic["address"]
    if static or nic.get("gateways"):
        found.update(static_addresses=static, gateways=nic.get("gateways") or [])
    if nic.get("forwards"):
        found["forwards"] = nic["forwards"]
    return found


def _disk(at, disk):
    size = disk["size"]
    spec = {
        "volume": disk["volume"],
        "size_mib": 0 if size is None else mib("disks[{0}].size".format(at), size),
        "read_only": disk["read_only"],
    }
    # A cluster with an unfinished upgrade refuses the newer fields, even with their defaults.
    spec.update({option: disk[option] for option in ("bus", "pool") if disk.get(option)})
    spec.update({option: False for option in ("backup", "replicate") if disk.get(option) is False})
    rate = disk.get("rate_limit")
    limits = {
        "limit_mib_per_second": rate and mib_per_second("disks[{0}].rate_limit".format(at), rate),
        "limit_iops": disk.get("iops_limit"),
    }
    spec.update({field: limit for field, limit in limits.items() if limit})
    return spec


_PLACEHOLDER_REPLY = {
    "changed": True,
    "before": "",
    "after": "",
    "vm": None,
    "actions": [],
    "reboot_required": False,
}
"""Placeholder for the ApplyVm reply when a missing resource prevents the dry run."""


def _result(name, reply):
    vm = reply["vm"]
    warnings = {"warnings": reply["warnings"]} if reply.get("warnings") else {}
    result = {
        **warnings,
        "changed": reply["changed"],
        "diff": {
            "before": reply["before"],
            "after": reply["after"],
            "before_header": "vm " + name,
            "after_header": "vm " + name,
        },
        "vm": vm,
        "actions": reply["actions"],
        "node": vm["node"] if vm else "",
        "reboot_required": reply["reboot_required"],
        "restart_fields": reply.get("restart_fields", []),
        "console_line": "",
        "waited": 0.0,
        "away": "",
        "nodes": reply.get("nodes", []),
    }
    if result["nodes"]:
        result["diff"]["prepared"] = "\n".join(_placement_line(name, candidate) for candidate in result["nodes"])
    return result


def _placement_line(name, candidate):
    words = {"chosen": "is selected for {0}", "possible": "could host {0}", "refused": "cannot host {0}"}
    text = "{0} {1}".format(candidate["node"], words[candidate["verdict"]].format(name))
    return "{0}: {1}".format(text, candidate["reason"]) if candidate["reason"] else text


def _meets_conditions(vm, conditions):
    """Return whether the VM, as returned by ApplyVm, already meets all conditions."""
    if vm is None:
        return conditions == ["absent"]
    state = vm["status"]["state"]
    holds = {
        "running": state == "running",
        "stopped": state == "stopped",
        "paused": state == "paused",
        "defined": state in ("running", "paused", "stopped"),
        "address": bool(vm["status"]["addresses"]) and not vm["status"].get("pending_changes"),
        "agent": bool(vm["status"].get("agent_connected")),
    }
    return all(holds.get(condition, False) for condition in conditions)


def _wait(client, params, conditions):
    request = {
        "name": params["name"],
        "conditions": conditions,
        "console_text": params["wait_for_console"] or "",
        "timeout_seconds": params["wait_timeout"],
    }
    try:
        return client.call(
            "VmService/WaitVm", request, timeout=params["wait_timeout"] + WAIT_MARGIN_SECONDS
        )
    except ApiError as error:
        if error.code == "not_found" and conditions == ["absent"]:
            return {"vm": None, "console_line": "", "waited_ms": 0}
        # The daemon's own message names the changes that are still pending.
        if error.code == "deadline_exceeded" and set(conditions).isdisjoint(_CHANGE_CONDITIONS):
            raise _timeout_error(client, params, conditions, error) from error
        raise


def _timeout_error(client, params, conditions, cause):
    name = params["name"]
    wanted = [condition for condition in conditions if condition != "console"]
    if params["wait_for_console"]:
        wanted.append("{0!r} on the console".format(params["wait_for_console"]))
    try:
        vms = _list_by_name(client, name)
        seen = _describe_status(vms[0]) if vms else "does not exist"
    except ApiError as error:
        seen = "could not be queried ({0})".format(error)
    message = (
        "after {0:g} s {1} {2}; waited for {3}. Check its console: blixard console {1}".format(
            params["wait_timeout"], name, seen, " and ".join(wanted)
        )
    )
    if GUEST_CONDITIONS.intersection(conditions):
        message += _console_tail(client, name)
    return ApiError(cause.code, message, endpoint=cause.endpoint, reason=cause.reason)


def _console_tail(client, name):
    """Return the lines to append to the error, or '' if the console is forbidden or unreachable."""

    def join(chunks):
        return b"".join(base64.b64decode(chunk.get("data", "")) for chunk in chunks)

    request = {"name": name, "tail_bytes": TAIL_BYTES}
    try:
        return "\n" + describe_console(client.stream("VmService/ReadVmConsole", request, join, READ_SECONDS, once=True))
    except ApiError:
        return ""


def _describe_status(vm):
    status = vm["status"]
    seen = "is {0}".format(status["state"])
    if vm["node"]:
        seen += " on {0}".format(vm["node"])
    if status["message"]:
        seen += " ({0})".format(status["message"])
    for change in status.get("pending_changes", ()):
        if change.get("reason"):
            seen += " ({0})".format(change["reason"])
    return seen


_PAST_PARTICIPLES = {
    "create": "created",
    "update": "updated",
    "start": "started",
    "stop": "stopped",
    "restart": "restarted",
    "pause": "paused",
    "resume": "resumed",
    "delete": "deleted",
    "clone": "cloned",
    "rename": "renamed",
    "move": "transferred",
}


def _message(params, reply, result, check_mode, elapsed):
    name = params["name"]
    if not reply["changed"]:
        if result["console_line"]:
            return "console printed {0} after {1:.1f} s".format(
                result["console_line"], result["waited"]
            )
        if result["reboot_required"]:
            return "{0} is unchanged; {1}".format(name, _restart_note(result["restart_fields"]))
        absent = params["state"] == "absent"
        return "{0} is already {1}".format(name, "absent" if absent else "up to date")
    done = _summarize_actions(params["state"], reply)
    done = done.replace("transferred", "transferred to tenant {0}".format(params["new_tenant"]))
    if check_mode:
        chosen = [candidate["node"] for candidate in result["nodes"] if candidate["verdict"] == "chosen"]
        return " on ".join(["{0} would be {1}".format(name, done), *chosen])
    place = " on {0}".format(result["node"]) if result["node"] and "transferred" not in done else ""
    if not params["wait"]:
        return "{0} is being {1}{2}".format(name, done, place)
    text = "{0} {1}{2} in {3:.1f} s".format(name, done, place, elapsed)
    if result["console_line"]:
        text += ", console printed {0}".format(result["console_line"])
    own = [field for field in result["restart_fields"] if "update " + field in reply["actions"]]
    if own or (result["reboot_required"] and not result["restart_fields"]):
        text += "; " + _restart_note(own)
    return text


def _restart_note(fields):
    subject = "the change of " + ", ".join(fields) if fields else "a change"
    return subject + " takes effect at the next start"


def _own_actions(reply):
    """Return the actions without those that only describe what happens to a disk."""
    return [action for action in reply["actions"] if not action.startswith(("move volume ", "create volume ", "grow "))]


def _summarize_actions(state, reply):
    """Summarize the daemon's actions as past participles, such as "updated and started"."""
    words = [re.split(r"\W", action, maxsplit=1)[0].lower() for action in _own_actions(reply)]
    done = [_PAST_PARTICIPLES[word] for word in dict.fromkeys(words) if word in _PAST_PARTICIPLES]
    if "started" in done and "created" in done:
        done.remove("created")
    if done:
        return " and ".join(done)
    if state == "absent":
        return "deleted"
    return "changed" if reply["before"] else "created"
