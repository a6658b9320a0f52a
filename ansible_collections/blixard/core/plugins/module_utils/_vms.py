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
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, string_map
from ansible_collections.blixard.core.plugins.module_utils._vm import ensure as ensure_vm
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
    if params["purge"]:
        _check_purge_scope(client, params, selector, wanted)
    results = _apply_all(client, params, wanted, selector, check_mode)
    purge_warnings: list[str] = []
    # A VM that failed may be the replacement for a VM that would be purged.
    if params["purge"] and not any(outcome["failed"] for outcome in results):
        try:
            unlisted, purge_warnings = _plan_purge(client, params, selector, results)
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


def _plan_purge(client: Client, params: dict, selector: dict, results: list[dict]) -> tuple[list[dict], list[str]]:
    """Return the options that delete each unlisted VM of the set, and warnings about other tenants' VMs."""
    listed = {item["name"] for item in params["vms"]}
    selected = client.call("VmService/ListVms", {"labels": selector})["vms"]
    unlisted = [vm for vm in selected if vm["spec"]["name"] not in listed and not vm.get("drill")]
    tenants = _purged_tenants(client, params, results) if unlisted else set()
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


def _purged_tenants(client: Client, params: dict, results: list[dict]) -> set[str]:
    defaults = params["defaults"] or {}
    if defaults.get("tenant"):
        return {defaults["tenant"]}
    tenants = set()
    for item, result in zip(params["vms"], results):
        if item.get("tenant"):
            tenants.add(item["tenant"])
        elif (item.get("state") or defaults.get("state")) != "absent":
            tenants.add(result["vm"]["tenant"] or _default_tenant(client))
    return tenants or {_default_tenant(client)}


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
        if selector:
            return _apply_in_set(client, options, selector, check_mode)
        return ensure_vm(client, options, check_mode)
    except ApiError as error:
        return error.result()


def _apply_in_set(client: Client, options: dict, selector: dict, check_mode: bool) -> dict:
    """Apply the options, unless the VM belongs to another set."""
    name = options["name"]
    vm = find(client, name)
    labels = selector if vm is None else vm["spec"]["labels"]
    for key, value in selector.items():
        if labels.get(key, value) != value:
            message = (
                f"VM {name} belongs to the set {key}={labels[key]}: choose another name, or move the VM to this set "
                f"with 'blixard vm update {name} --add-label {key}={value}'"
            )
            raise ApiError("failed_precondition", message, field="selector", reason="name_in_use")
    # The daemon repeats the check, because another task may create the VM at the same time.
    result = _apply_with_selector(client, dict(options, selector=selector), vm, selector, check_mode)
    if options["state"] != "absent" and not selector.items() <= labels.items():
        warning = f"{name} already exists, and joins this set: a task with purge can delete the VM from now on"
        result["warnings"] = [*result.get("warnings", ()), warning]
    return result


def _apply_with_selector(client: Client, options: dict, vm: dict | None, selector: dict, check_mode: bool) -> dict:
    """If the options set no labels, an existing VM keeps its labels, and gains those of the selector."""
    if options["labels"] is not None or options["state"] == "absent":
        return ensure_vm(client, options, check_mode)
    if vm is None:
        return ensure_vm(client, dict(options, labels=selector), check_mode)
    if selector.items() <= vm["spec"]["labels"].items():
        return ensure_vm(client, options, check_mode)
    return ensure_vm(client, dict(options, labels=selector, purge_labels=False), check_mode)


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
