# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Applies the desired state to a set of VMs concurrently."""

from __future__ import annotations

import threading
from collections import Counter, deque
from ipaddress import ip_interface

from ansible_collections.blixard.core.plugins.module_utils._argspec import VM
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._nodes import HEALTH
from ansible_collections.blixard.core.plugins.module_utils._set_entry import apply_entry
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, string_map
from ansible_collections.blixard.core.plugins.module_utils._vm import STATE_ALIASES, find, static_addresses

CONCURRENCY_MAX = 64
FAILURES_SHOWN = 5


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the options to all VMs and return the task result.

    :raises ApiError: if any VM fails, with all results in `partial`.
    """
    selector = string_map("selector", params["selector"])
    _check(params, selector)
    wanted = [_merge_options(params, item, selector) for item in params["vms"]]
    _check_unique_addresses(wanted)
    _check_former_options(wanted)
    if params["purge"]:
        _check_purge_scope(client, params, selector, wanted)
        # A listed VM may be an unlisted VM under a new name, so the refusal must precede its creation.
        if not params["delete_disks"]:
            _plan_purge(client, params, selector, wanted)
    results = _apply_all(client, params, wanted, selector, check_mode)
    purge_warnings: list[str] = []
    # A VM that failed may be the replacement for a VM that would be purged.
    if params["purge"] and not any(outcome["failed"] for outcome in results):
        try:
            unlisted, purge_warnings = _plan_purge(client, params, selector, wanted)
        except ApiError as error:
            raise error.with_partial(_summary(results, len(wanted), check_mode))
        results += _apply_all(client, params, unlisted, selector, check_mode)
    result = _summary(results, len(wanted), check_mode)
    result["warnings"] += purge_warnings
    failed = [outcome for outcome in results if outcome["failed"]]
    if failed:
        lines = [f"{outcome['name']}: {outcome['msg']}" for outcome in failed[:FAILURES_SHOWN]]
        first = failed[0]["error"]
        raise ApiError(first["code"], "\n".join([result["msg"], *lines]), reason=first.get("reason", "")).with_partial(
            result
        )
    return result


def _check(params: dict, selector: dict) -> None:
    if params["vms"] is None:
        raise ApiError("invalid_argument", "must be a list", field="vms")
    if params["purge"] and not selector:
        raise ApiError("invalid_argument", "purge requires at least one label in the selector", field="selector")
    if not 1 <= params["concurrency"] <= CONCURRENCY_MAX:
        raise ApiError("invalid_argument", f"must be from 1 to {CONCURRENCY_MAX}", field="concurrency")
    for name, times in Counter(item["name"] for item in params["vms"]).items():
        if times > 1:
            raise ApiError("invalid_argument", f"{name} is listed {times} times", field="vms")


def _check_former_options(wanted: list[dict]) -> None:
    names = Counter(name for vm in wanted for name in (vm["name"], vm.get("former_name")) if name)
    for vm in wanted:
        name, former_name, former_tenant = vm["name"], vm.get("former_name"), vm.get("former_tenant")
        if former_name and names[former_name] > 1:
            message = f"{former_name} is listed as the former name of {name}, and as another name or former name"
            raise ApiError("invalid_argument", message, field="former_name")
        if former_tenant and (vm["tenant"] or former_tenant) == former_tenant:
            message = f"{name} needs another tenant than {former_tenant} in its option tenant or in defaults.tenant"
            raise ApiError("invalid_argument", message, field="former_tenant")


def _check_unique_addresses(wanted: list[dict]) -> None:
    """Refuse a static address that two items share. The daemon sees only one item at a time."""
    owners: dict[tuple, str] = {}
    nics = [(vm["name"], nic) for vm in wanted if vm["state"] != "absent" for nic in vm["nics"] or ()]
    for name, nic in nics:
        for text in static_addresses(nic):
            try:
                ip = ip_interface(text).ip
            except ValueError:
                continue  # the daemon explains the format
            owner = owners.setdefault((nic["network"], ip), name)
            if owner != name:
                raise ApiError("invalid_argument", f"{ip} is listed for both {owner} and {name}", field="vms")


def _merge_options(params: dict, item: dict, selector: dict) -> dict:
    """Return the blixard_vm options for one item."""
    options = {name: option.get("default") for name, option in VM["argument_spec"].items()}
    options.update(wait=params["wait"], wait_timeout=params["wait_timeout"])
    defaults = params["defaults"] or {}
    for layer in (defaults, item):
        options.update((name, value) for name, value in layer.items() if value is not None)
    options["state"] = STATE_ALIASES.get(options["state"], options["state"])
    if options["state"] != "started" and item.get("state") not in (None, defaults.get("state")):
        # The default conditions were written for another state.
        options.update(wait_for=item.get("wait_for"), wait_for_console=item.get("wait_for_console"))
    if selector.keys() & set(options["remove_labels"] or ()):
        raise ApiError("invalid_argument", f"{item['name']} would lose a label of the selector", field="remove_labels")
    if options["labels"] is not None:
        labels = string_map("labels", {**selector, **(defaults.get("labels") or {}), **options["labels"]})
        if not selector.items() <= labels.items():
            raise ApiError(
                "invalid_argument", f"the labels of {item['name']} conflict with the selector", field="selector"
            )
        options["labels"] = labels
    return options


def _check_purge_scope(client: Client, params: dict, selector: dict, wanted: list[dict]) -> None:
    """Refuse a purge whose tenant would be a guess. This must precede the deletion of listed VMs."""
    if (params["defaults"] or {}).get("tenant") or any(vm["tenant"] or vm["state"] != "absent" for vm in wanted):
        return
    tenants = sorted({vm["tenant"] for vm in client.call("VmService/ListVms", {"labels": selector})["vms"]})
    if len(tenants) > 1:
        message = f"the selector matches VMs of the tenants {', '.join(tenants)}: set defaults.tenant to one of them"
        raise ApiError("failed_precondition", message, field="purge")


def _plan_purge(client: Client, params: dict, selector: dict, wanted: list[dict]) -> tuple[list[dict], list[str]]:
    """Return the options that delete each unlisted VM of the set, and warnings about other tenants' VMs.

    :raises ApiError: if there is a VM to delete, and the task does not allow that.
    """
    listed = {name for vm in wanted for name in (vm["name"], vm.get("former_name"))}
    listed.update(params["purge_except"] or ())
    selected = client.call("VmService/ListVms", {"labels": selector})["vms"]
    unlisted = [vm for vm in selected if vm["spec"]["name"] not in listed and not vm.get("drill")]
    tenants = _purged_tenants(client, params, wanted, selected) if unlisted else set()
    if not params["delete_disks"]:
        _refuse_deletion([vm for vm in unlisted if vm["tenant"] in tenants and vm["status"]["state"] != "deleting"])
    deletions, spared = [], []
    for vm in unlisted:
        name, tenant = vm["spec"]["name"], vm["tenant"]
        if tenant in tenants:
            deletions.append(_merge_options(params, {"name": name, "tenant": tenant, "state": "absent"}, {}))
        else:
            spared.append(f"{name} (tenant {tenant})")
    warning = (
        f"purge is limited to tenant {', '.join(sorted(tenants))}, and does not delete {', '.join(spared)}. "
        "To purge another tenant's VMs, name that tenant in defaults.tenant"
    )
    return deletions, [warning] if spared else []


def _refuse_deletion(unlisted: list[dict]) -> None:
    """A task cannot tell a VM that is no longer needed from one whose entry has moved to a later task."""
    if unlisted:
        names = ", ".join(vm["spec"]["name"] for vm in unlisted)
        message = (
            f"the set has VMs that are not listed: {names}. If a VM moves to another set, name it in purge_except. "
            "If it has a new name, set former_name in its entry. To delete a VM with its root disk, list it with "
            "'state: absent', or set 'delete_disks: true' for all unlisted VMs"
        )
        raise ApiError("failed_precondition", message, field="purge")


def _purged_tenants(client: Client, params: dict, wanted: list[dict], selected: list[dict]) -> set[str]:
    defaults = params["defaults"] or {}
    if defaults.get("tenant"):
        return {defaults["tenant"]}
    known = {vm["spec"]["name"]: vm for vm in selected}
    tenants = set()
    for options in wanted:
        if options["tenant"]:
            tenants.add(options["tenant"])
        elif options["state"] != "absent":
            # A new clone belongs to the tenant of its source.
            names = filter(None, (options["name"], options.get("former_name"), options["clone_of"]))
            vm = next(filter(None, (known.get(name) or find(client, name) for name in names)), None)
            tenants.add(vm["tenant"] if vm else "")
    return {tenant or _default_tenant(client) for tenant in tenants or {""}}


def _default_tenant(client: Client) -> str:
    """Return the tenant of the VMs that the caller creates without naming a tenant."""
    tenants = client.call("TokenService/WhoAmI", {})["tenants"]
    return tenants[0] if len(tenants) == 1 else "default"


def _apply_all(client: Client, params: dict, wanted: list[dict], selector: dict, check_mode: bool) -> list[dict]:
    """Apply each VM's options concurrently and return the results in order."""
    skipped = {"changed": False, "failed": False, "skipped": True, "msg": "skipped after a failure"}
    results = [dict(skipped, name=options["name"]) for options in wanted]
    waiting = deque(enumerate(wanted))
    crashes: list[Exception] = []

    def work(own: Client) -> None:
        try:
            while True:
                try:
                    at, options = waiting.popleft()
                except IndexError:
                    return
                results[at].update(_apply(own, options, selector, check_mode), skipped=False)
                # If the cluster is unavailable, every remaining VM would only wait for its own
                # timeout.
                if results[at]["failed"] and (params["fail_fast"] or _is_cluster_unavailable(own, results[at])):
                    waiting.clear()
        except Exception as error:  # raised again in the task's own thread
            crashes.append(error)
            waiting.clear()
        finally:
            own.close()

    # Daemon threads, unlike an executor's, do not hold up a task that is interrupted.
    threads = [
        threading.Thread(target=work, args=(client.for_thread(),), daemon=True)
        for _options in wanted[: params["concurrency"]]
    ]
    try:
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    finally:
        waiting.clear()
    if crashes:
        raise crashes[0]
    return results


def _is_cluster_unavailable(client: Client, result: dict) -> bool:
    if result["error"]["code"] != "unavailable":
        return False
    try:
        return not client.call(HEALTH, {})["healthy"]
    except ApiError:
        return True


def _apply(client: Client, options: dict, selector: dict, check_mode: bool) -> dict:
    try:
        return apply_entry(client, options, selector, check_mode)
    except ApiError as error:
        return error.result()


def _summary(results: list[dict], listed: int, check_mode: bool) -> dict:
    """Return the task result. Diffs and warnings move up from the per-VM results so that Ansible shows them."""
    diffs, warnings, counts = [], [], Counter()
    for at, vm_result in enumerate(results):
        diff = vm_result.pop("diff", None)
        if diff and "prepared" in diff:
            diff["prepared"] += "\n"  # or the next VM's diff would begin on the same line
        diffs += [diff] if diff and vm_result["changed"] else []
        name = vm_result["name"]
        warnings += [text if text.startswith(name) else f"{name}: {text}" for text in vm_result.pop("warnings", ())]
        outcome = next((word for word in ("failed", "skipped", "changed") if vm_result[word]), "unchanged")
        if outcome == "changed":
            outcome = ("would be " if check_mode else "") + ("changed" if at < listed else "purged")
        counts[outcome] += 1
    purged = ", ".join(vm["name"] for vm in results[listed:] if vm["changed"] and not vm["failed"])
    parts = [
        f"{format_count(number, 'VM')} {outcome}" + (f" ({purged})" if outcome.endswith("purged") else "")
        for outcome, number in counts.items()
    ]
    return {
        "changed": any(vm_result["changed"] for vm_result in results),
        "vms": results[:listed],
        "purged": results[listed:],
        "diff": diffs,
        "warnings": warnings,
        "msg": ", ".join(parts) or "no VMs",
    }
