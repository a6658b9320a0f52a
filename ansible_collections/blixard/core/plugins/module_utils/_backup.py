# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Takes, deletes, verifies, restores and lists VM backups, and initializes backup stores."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Iterable

from ansible_collections.blixard.core.plugins.module_utils._change import change_result, diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._exports import restore_backup_file
from ansible_collections.blixard.core.plugins.module_utils._tenants import require_owner
from ansible_collections.blixard.core.plugins.module_utils._text import binary_size, format_count, seconds, string_map
from ansible_collections.blixard.core.plugins.module_utils._vm import find, wait_until

IDLE_TIMEOUT_SECONDS = 3600.0
"""Idle timeout. A node sends nothing while a backup is queued, or while it scans a store for unused data."""
MAX_PARALLEL_NODES = 8
CLOCK_SKEW_MS = 300_000
"""Tolerated clock skew. A backup dated further in the future has an unknown age."""

_OPTIONS_BY_STATE = {
    "present": ("name", "labels", "all", "max_age", "full", "detach"),
    "absent": ("name", "backup", "node", "data_lost", "release"),
    "verified": ("name", "backup", "all", "node"),
    "restored": (
        *("name", "backup", "node", "pool", "new_name", "replace", "keep_identity", "without_user_data"),
        *("keep_volumes", "discard_disks", "live", "new_identity", "labels_from_backup"),
        *("networks", "tenant", "start", "host_is_off", "from_node", "new_labels", "drop_labels", "detach"),
    ),
    "disk_restored": ("name", "backup", "node", "new_volume", "pool", "disk", "tenant", "detach"),
    "file_restored": ("name", "backup", "node", "disk", "partition", "path", "dest"),
    "firmware_restored": ("name", "backup"),
    "initialized": ("node",),
}
"""The options valid for each state. Others are rejected: ignoring them could affect more backups than intended."""


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the requested state and return the task result.

    :raises ApiError: if an option is invalid or an API call fails.
    """
    state = params["state"]
    for option in sorted(set().union(*_OPTIONS_BY_STATE.values()) - set(_OPTIONS_BY_STATE[state])):
        if params[option]:
            raise ApiError("invalid_argument", f"has no effect with state={state}", field=option)
    steps = {
        "present": _take,
        "absent": _delete,
        "verified": _verify,
        "restored": _restore,
        "disk_restored": _restore_disk,
        "file_restored": _restore_file,
        "firmware_restored": _restore_firmware,
        "initialized": _init,
    }
    with map_error_fields({"backups": "backup", "spec.name": "new_name", "power": "start", "volume": "new_volume"}):
        try:
            return steps[state](client, params, check_mode)
        except ApiError as error:
            if not check_mode or not _an_earlier_task_may_fix(client, params, error):
                raise
            return _assumed_result(params, error.task_message())


def _an_earlier_task_may_fix(client: Client, params: dict, error: ApiError) -> bool:
    """Return whether the error concerns a VM, backup or store that a real run of the playbook may create."""
    if params["state"] in ("absent", "firmware_restored", "initialized"):
        return False
    if error.field == "name":  # failed_precondition: only an earlier VM with this name has backups
        return error.code in ("not_found", "failed_precondition")
    if error.field != "store":
        return False
    stores = [store for store in _list_stores(client, params) if (params["store"] or store["name"]) == store["name"]]
    return len(stores) == 1 and not stores[0]["id"]


def _assumed_result(params: dict, missing: str) -> dict:
    """Return the check mode result of a task whose VM, backup or store does not exist yet."""
    selected = params["name"] or ",".join(f"{key}={value}" for key, value in (params["labels"] or {}).items()) or "all"
    result = {"warnings": [f"{missing}. Check mode assumes that an earlier task creates it"]}
    if params["state"] == "verified":
        return dict(result, changed=False, backups=[], failures={}, msg="no backup to verify yet")
    if params["state"] == "present":
        shown = diff("backups", None, format_backups([{"name": selected, "id": "(new backup)"}]))
        taken = [params["name"]] if params["name"] else []
        msg = f"backups of {selected} would be taken"
        return dict(result, changed=True, backups=[], taken=taken, failures={}, diff=shown, msg=msg)
    if params["state"] == "file_restored":
        return dict(result, changed=True, restored="", msg=f"{params['dest']} would be written")
    kind = "volume" if params["state"] == "disk_restored" else "vm"
    subject = f"{kind} {params['new_volume'] or params['new_name'] or selected}"
    result.update({kind: None, "diff": diff(subject, None, {"data": f"from the newest backup of {selected}"})})
    return dict(result, changed=True, restored="", msg=f"{subject} would be restored")


def info(client: Client, params: dict) -> dict:
    """Return the lists selected by `include`."""
    result: dict = {"changed": False}
    if "backups" in params["include"]:
        request = dict(_store_fields(params), name=params["name"] or "", tenant=params["tenant"] or "")
        reply = client.call("VmService/ListVmBackups", request)
        result.update(backups=reply["backups"], default_backup=reply["best_backup"], warnings=reply["warnings"])
    if "stores" in params["include"]:
        result["stores"] = [store for store in _list_stores(client, params) if params["store"] in (None, store["name"])]
    if "files" in params["include"]:
        request = _file_request(params, _backup_to_browse(client, params))
        reply = client.call("VmService/BrowseVmBackup", request, IDLE_TIMEOUT_SECONDS)
        result.update({key: reply[key] for key in ("files", "partitions", "partition")})
        result["warnings"] = [*result.get("warnings", ()), *reply["warnings"]]
    if "schedules" in params["include"]:
        reply = client.call("BackupScheduleService/ListBackupSchedules", {"tenant": params["tenant"] or ""})
        result["schedules"] = [
            schedule
            for schedule in reply["schedules"]
            if params["store"] in (None, schedule["spec"]["store"])
            and (not params["name"] or any(vm["name"] == params["name"] for vm in schedule["vms"]))
        ]
    if "buckets" in params["include"]:
        result["buckets"] = _list_buckets(client, params)
    return dict(result, msg=", ".join(format_count(len(result[kind]), kind[:-1]) for kind in params["include"]))


def _backup_to_browse(client: Client, params: dict) -> str:
    """Return the ID of a backup of the task's tenant, or '' if the daemon may choose any backup."""
    if not (params["tenant"] and params["name"]):
        return params["backup"] or ""
    request = dict(_store_fields(params), name=params["name"], tenant=params["tenant"])
    listing = client.call("VmService/ListVmBackups", request)
    ids = [backup["id"] for backup in listing["backups"] if (params["backup"] or backup["id"]) == backup["id"]]
    if not ids:
        raise ApiError("not_found", f"tenant {params['tenant']} has no such backup of {params['name']}", field="tenant")
    return params["backup"] or listing["best_backup"] or ids[-1]


def _list_buckets(client: Client, params: dict) -> list:
    stores = client.call("VmService/ListVmBackupStores", {"node": params["node"] or "", "with_buckets": True})["stores"]
    copies = {copy["spec"]["name"]: copy for copy in client.call("OffsiteCopyService/ListOffsiteCopies", {})["copies"]}
    return [
        dict(store, offsite_copy=copies.get(store["name"]))
        for store in stores
        if store["is_bucket"] and params["store"] in (None, store["name"])
    ]


def format_backups(backups: Iterable[dict]) -> str:
    """Format backups for a diff, one per line."""
    return "".join(f"{backup['name']}: {backup['id']}\n" for backup in backups)


def _take(client: Client, params: dict, check_mode: bool) -> dict:
    vms = _select_vms(client, params)
    if check_mode and not vms:
        return _assumed_result(params, "no VM matches")
    outcomes = _back_up_per_node(client, params, vms, check_mode)
    failed = {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, ApiError)}
    done = {name: outcome for name, outcome in outcomes.items() if name not in failed}
    taken = [name for name, outcome in done.items() if outcome["new"]]
    before = [outcome["backup"] for outcome in done.values() if not outcome["new"]]
    after = [outcome["backup"] or {"name": name, "id": "(new backup)"} for name, outcome in done.items()]
    verb = "started" if params["detach"] else "taken"
    msg = f"{format_count(len(taken), 'backup')} {'would be taken' if check_mode else verb}"
    result = {
        "changed": bool(taken),
        "backups": [outcome["backup"] for outcome in done.values() if outcome["backup"]],
        "taken": taken,
        "failures": {name: error.task_message() for name, error in failed.items()},
        "diff": diff("backups", format_backups(before), format_backups(after)),
        "msg": msg + (f", {len(before)} recent enough" if before else ""),
        "warnings": [f"{name}: {text}" for name, outcome in done.items() for text in outcome["warnings"]],
    }
    if params["detach"]:
        result["operations"] = [outcome["operation"] for outcome in done.values() if "operation" in outcome]
    if not vms:
        result["warnings"].append("no VM matches, so nothing is backed up")
    if check_mode and failed and all(_an_earlier_task_may_fix(client, params, error) for error in failed.values()):
        return _assumed_result(params, next(iter(failed.values())).task_message())
    if len(vms) > 1 and failed:
        reasons = "; ".join(f"{name}: {text}" for name, text in result["failures"].items())
        first = next(iter(failed.values()))
        message = f"the backup of {len(failed)} of {len(vms)} VMs failed. {reasons}"
        raise ApiError(first.code, message, reason=first.reason).with_partial(result)
    for error in failed.values():
        raise error.with_partial(result)
    return result


def _select_vms(client: Client, params: dict) -> list:
    if params["name"]:
        return [client.call("VmService/GetVmStatus", {"name": params["name"]})["vm"]]
    if not params["labels"] and not params["all"]:
        raise ApiError("invalid_argument", "select the VMs with name, labels or all", field="name")
    vms = client.call("VmService/ListVms", {"labels": string_map("labels", params["labels"])})["vms"]
    return [vm for vm in vms if vm["status"]["state"] != "deleting" and not vm.get("drill")]


def _back_up_per_node(client: Client, params: dict, vms: list, check_mode: bool) -> dict:
    """Back up the VMs and return each result or error by VM name.

    Each node gets one request at a time. A failure does not stop the other backups.
    """
    fresh = None
    if params["max_age"] is not None:
        now_ms = client.call("ClusterService/HealthCheck", {})["now_ms"]  # backup times use the cluster's clock
        fresh = range(now_ms - seconds("max_age", params["max_age"]) * 1000, now_ms + CLOCK_SKEW_MS)
    outcomes = dict.fromkeys(vm["spec"]["name"] for vm in vms)

    def work(node: str) -> None:
        with closing(client.for_thread()) as own:
            for vm in (vm for vm in vms if vm["node"] == node):
                try:
                    outcomes[vm["spec"]["name"]] = _take_one(own, params, vm, fresh, check_mode)
                except ApiError as error:
                    outcomes[vm["spec"]["name"]] = error

    with ThreadPoolExecutor(MAX_PARALLEL_NODES) as pool:
        list(pool.map(work, sorted({vm["node"] for vm in vms})))
    return outcomes


def _take_one(client: Client, params: dict, vm: dict, fresh: range | None, check_mode: bool) -> dict:
    request = {"name": vm["spec"]["name"], "store": params["store"] or ""}
    if fresh is not None or check_mode:  # in check mode, this verifies that the store exists
        listing = client.call("VmService/ListVmBackups", request)
        # The list also has the backups of earlier VMs with this name, and those taken by other clusters.
        good = [
            backup
            for backup in listing["backups"]
            if (backup["uuid"], backup["tenant"]) == (vm["uuid"], vm["tenant"])
            and listing.get("cluster_id", "") in ("", backup["cluster_id"])
            and backup["created_at_ms"] in (fresh or ())
            and not backup.get("damage")
        ]
        if good:
            return {"new": False, "backup": good[-1], "warnings": []}
    if check_mode:
        return {"new": True, "backup": None, "warnings": []}
    request["full"] = params["full"]
    if params["detach"]:
        operation = _start_detached(client, "VmService/BackupVm", request)
        return {"new": True, "backup": None, "warnings": [], "operation": operation}
    last = client.stream_last("VmService/BackupVm", request, IDLE_TIMEOUT_SECONDS)
    return {"new": True, "backup": last["backup"], "warnings": last["warnings"]}


def _start_detached(client: Client, method: str, request: dict) -> dict:
    """Start a backup or a restore that continues without this task, and return its operation."""

    def first_operation(items: Iterable[dict]) -> str:
        return next((item["operation"] for item in items if item["operation"]), "")

    operation_id = client.stream(method, dict(request, detach=True), first_operation, IDLE_TIMEOUT_SECONDS)
    if not operation_id:
        raise ApiError("failed_precondition", "an earlier attempt of this task has already done the work")
    return client.call("OperationService/GetOperation", {"id": operation_id})["operation"]


def _detached_restore(client: Client, method: str, request: dict, subject: str) -> dict:
    operation = _start_detached(client, method, request)
    return {
        "changed": True,
        "operations": [operation],
        "restored": operation["backup"],
        "diff": diff(subject, None, {"data": f"from backup {operation['backup']}"}),
        "msg": f"{subject} is being restored from backup {operation['backup']}",
    }


def _delete(client: Client, params: dict, check_mode: bool) -> dict:
    request = dict(_store_fields(params), name=params["name"] or "")
    listed = client.call("VmService/ListVmBackups", request)["backups"]
    found = [backup for backup in listed if backup["id"] in params["backup"]]
    waiting = {backup["id"] for backup in found if params["release"] and backup.get("released")}
    found, released = [backup for backup in found if backup["id"] not in waiting], set()
    gone, freed, warnings = [backup["id"] for backup in found], 0, []
    if params["backup"] and not check_mode:  # also deletes backups that are too damaged to be listed
        request.update(backups=params["backup"], data_lost=params["data_lost"], release=params["release"])
        reply = client.call("VmService/DeleteVmBackups", request, IDLE_TIMEOUT_SECONDS)
        gone, freed, warnings = reply["deleted"], reply["freed_bytes"], reply["warnings"]
        released = set(reply["released"]) - waiting
    done = "would be deleted" if check_mode else f"deleted, {binary_size(freed)} freed"
    if released:
        done += f", {len(released)} released"
    return {
        "changed": bool(gone or released),
        "backups": found,
        "diff": diff("backups", format_backups(found), None),
        "msg": f"{format_count(len(gone), 'backup')} {done}",
        "warnings": warnings,
    }


def _verify(client: Client, params: dict, check_mode: bool) -> dict:
    """Verify backups. Verification is read-only, so it also runs in check mode."""
    if not (params["name"] or params["backup"] or params["all"]):
        raise ApiError("invalid_argument", "select the backups with name, backup or all", field="name")
    request = dict(_store_fields(params), name=params["name"] or "", backups=params["backup"] or [])
    verdicts = client.stream(
        "VmService/VerifyVmBackups",
        request,
        lambda items: [item for item in items if item["backup"]],
        IDLE_TIMEOUT_SECONDS,
    )
    failures = {verdict["backup"]["id"]: verdict["problem"] for verdict in verdicts if verdict["problem"]}
    result = {"changed": False, "backups": [verdict["backup"] for verdict in verdicts], "failures": failures}
    if not verdicts and check_mode:
        return _assumed_result(params, "there is no backup to verify")
    if not verdicts:
        raise ApiError("not_found", "there is no backup to verify").with_partial(result)
    if failures:
        reasons = "; ".join(f"{key}: {problem}" for key, problem in failures.items())
        raise ApiError(
            "failed_precondition", f"{len(failures)} of {len(verdicts)} backups failed verification. {reasons}"
        ).with_partial(result)
    return dict(result, msg=f"{format_count(len(verdicts), 'backup')} verified")


def _restore(client: Client, params: dict, check_mode: bool) -> dict:
    backup, name = _single_backup_id(params), params["new_name"] or params["name"]
    old = find(client, name)
    require_owner(f"vm {name}", old, params["tenant"])
    if params["host_is_off"] and not params["replace"]:
        raise ApiError(
            "invalid_argument",
            "requires replace, because it refers to the host of the VM that is replaced",
            field="host_is_off",
        )
    if old is not None and not params["replace"]:
        return {"changed": False, "vm": old, "msg": f"vm {name} already exists and was not changed"}
    if old is not None and params["host_is_off"] and old["node"] != params["from_node"]:
        return {"changed": False, "vm": old, "msg": f"vm {name} is on {old['node']} and was not changed"}
    request = dict(_store_fields(params), backup=backup, networks=params["networks"] or [], dry_run=check_mode)
    request.update({option: params[option] or "" for option in ("name", "new_name", "tenant", "from_node", "pool")})
    flags = ("replace", "host_is_off", "keep_identity", "keep_volumes", "without_user_data", "live")
    request.update({option: params[option] for option in flags})
    request["new_labels"] = string_map("new_labels", params["new_labels"] or {})
    request["drop_labels"] = params["drop_labels"] or []
    # Blixard 0.19.0 refuses these fields, even if they are false.
    request.update({option: True for option in ("discard_disks", "new_identity", "labels_from_backup") if params[option]})
    starts = params["start"] or params["live"]
    request["power"] = "running" if starts else "stopped"
    if params["detach"] and not check_mode:
        return _detached_restore(client, "VmService/RestoreVm", request, f"vm {name}")
    try:
        last = client.stream_last("VmService/RestoreVm", request, IDLE_TIMEOUT_SECONDS)
    except ApiError as error:
        is_on = old is not None and old["status"]["state"] != "stopped" and error.code == "failed_precondition"
        needs_stop = is_on and error.field == "replace" and error.reason != "deletion_protected"
        if not check_mode or not needs_stop or params["host_is_off"]:
            raise
        listing = dict(_store_fields(params), name=params["name"])
        chosen = backup or client.call("VmService/ListVmBackups", listing)["best_backup"]
        warning = f"vm {name}: {error.task_message()}. Check mode assumes that an earlier task stops the VM"
        last = {"vm": old, "backup": chosen or "(newest)", "warnings": [warning]}
    result = {
        "changed": True,
        "vm": last["vm"],
        "restored": last["backup"],
        "selection": last.get("selection", ""),
        "diff": diff(
            f"vm {name}",
            old and {"disks": "current", "labels": old["spec"]["labels"]},
            {"disks": f"from backup {last['backup']}", "labels": last["vm"]["spec"]["labels"]},
        ),
        "msg": f"vm {name} {'would be restored' if check_mode else 'restored'} from backup {last['backup']}",
        "warnings": last["warnings"],
    }
    if params["live"] and not check_mode:
        result["msg"] = f"the live restore of vm {name} from backup {last['backup']} has begun"
    if params["wait"] and not check_mode:
        try:
            result["vm"] = wait_until(client, dict(params, name=name), "running" if starts else "defined")
        except ApiError as error:
            raise error.with_partial(result)
    return result


def _restore_disk(client: Client, params: dict, check_mode: bool) -> dict:
    backup, name = _single_backup_id(params), params["new_volume"]
    try:
        volume = client.call("VolumeService/GetVolume", {"name": name})["volume"]
        require_owner(f"volume {name}", volume, params["tenant"])
        if not volume.get("lost"):
            return {"changed": False, "volume": volume, "msg": f"volume {name} already exists and was not changed"}
    except ApiError as error:
        if error.code != "not_found":
            raise
    request = dict(_store_fields(params), backup=backup, volume=name, dry_run=check_mode)
    request.update({option: params[option] or "" for option in ("name", "disk", "tenant", "pool")})
    if params["detach"] and not check_mode:
        return _detached_restore(client, "VmService/RestoreVmDisk", request, f"volume {name}")
    last = client.stream_last("VmService/RestoreVmDisk", request, IDLE_TIMEOUT_SECONDS)
    source = f"volume {params['disk']}" if params["disk"] else "the root disk"
    return {
        "changed": True,
        "volume": last["volume"],
        "restored": last["backup"],
        "diff": diff(f"volume {name}", None, {"data": f"{source} in backup {last['backup']}"}),
        "msg": f"volume {name} {'would be restored' if check_mode else 'restored'} from backup {last['backup']}",
        "warnings": last["warnings"],
    }


def _restore_firmware(client: Client, params: dict, check_mode: bool) -> dict:
    request = dict(_store_fields(params), name=params["name"], backup=_single_backup_id(params))
    request.update(firmware_state=True, dry_run=check_mode)
    last = client.stream_last("VmService/RestoreVmDisk", request, IDLE_TIMEOUT_SECONDS)
    subject = f"the firmware state of VM {params['name']}"
    if not last["backup"]:
        return {"changed": False, "msg": f"{subject} is not lost"}
    return {
        "changed": True,
        "restored": last["backup"],
        "diff": diff(subject, {"data": "lost"}, {"data": f"from backup {last['backup']}"}),
        "msg": f"{subject} {'would be restored' if check_mode else 'restored'} from backup {last['backup']}",
        "warnings": last["warnings"],
    }


def _restore_file(client: Client, params: dict, check_mode: bool) -> dict:
    request = _file_request(params, _single_backup_id(params))
    return restore_backup_file(client, request, params["dest"], check_mode)


def _file_request(params: dict, backup: str) -> dict:
    request = dict(_store_fields(params), backup=backup, partition=params["partition"] or 0)
    return dict(request, **{option: params[option] or "" for option in ("name", "disk", "path")})


def _single_backup_id(params: dict) -> str:
    ids = params["backup"] or [""]
    if len(ids) > 1:
        raise ApiError("invalid_argument", "a restore accepts only one backup", field="backup")
    return ids[0]


def _init(client: Client, params: dict, check_mode: bool) -> dict:
    if check_mode:
        stores = _list_stores(client, params)
        found = [candidate for candidate in stores if params["store"] in (None, candidate["name"])]
        if len(found) != 1:
            names = ", ".join(candidate["name"] for candidate in stores) or "none"
            raise ApiError("not_found", f"must be one of the node's backup.stores: {names}", field="store")
        store, changed = found[0], not found[0]["id"]
    else:
        reply = client.call("VmService/InitVmBackupStore", _store_fields(params))
        store, changed = reply["store"], reply["changed"]
    shown = {"path": store["path"], "encrypted": store.get("encrypted", False)}
    return dict(change_result(f"store {store['name']}", None if changed else shown, shown, check_mode), store=store)


def _list_stores(client: Client, params: dict) -> list:
    """Return the node's directory stores, and its buckets too if `store` names none of those."""
    request = {"node": params["node"] or ""}
    stores = client.call("VmService/ListVmBackupStores", request)["stores"]
    if params["store"] in (None, *(store["name"] for store in stores)):
        return stores
    try:
        return client.call("VmService/ListVmBackupStores", dict(request, with_buckets=True))["stores"]
    except ApiError as error:
        if error.code != "invalid_argument":
            raise
        return stores  # the node's version has no buckets


def _store_fields(params: dict) -> dict:
    return {"store": params["store"] or "", "node": params["node"] or ""}
