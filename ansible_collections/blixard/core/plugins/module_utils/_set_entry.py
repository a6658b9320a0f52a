# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Finds the VM of one entry of blixard_vms, also under a former name, tenant or set, and applies the entry."""

from __future__ import annotations

import json

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import string_map
from ansible_collections.blixard.core.plugins.module_utils._vm import ensure as ensure_vm
from ansible_collections.blixard.core.plugins.module_utils._vm import find

FORMER_OPTIONS = ("former_name", "former_tenant", "former_selector")


def apply_entry(client: Client, options: dict, selector: dict, check_mode: bool) -> dict:
    """Apply an entry's options, and return the result of blixard_vm.

    :raises ApiError: also if the VM belongs to another set, which the entry does not name.
    """
    if not selector and not any(options.get(option) for option in FORMER_OPTIONS):
        return ensure_vm(client, options, check_mode)
    name, vm = options["name"], _find_vm(client, options, selector)
    if vm is None:
        # The daemon checks the selector too, because another task may create the VM at the same time.
        labels = options["labels"] if options["labels"] is not None else selector or None
        return ensure_vm(client, dict(options, labels=labels, selector=selector), check_mode)
    is_handed_over = _is_handed_over(vm, options)
    conflicts = _conflicts(vm, selector)
    if conflicts and not is_handed_over:
        raise _other_set_error(vm, options, conflicts)
    changes = {"selector": {key: value for key, value in selector.items() if key not in conflicts}}
    changes["name"] = vm["spec"]["name"]
    if options["state"] == "absent":
        return ensure_vm(client, dict(options, **changes), check_mode)
    if changes["name"] != name:
        changes["new_name"] = name
    if vm["tenant"] == options.get("former_tenant"):
        changes.update(tenant=vm["tenant"], new_tenant=options["tenant"])
    result = ensure_vm(client, dict(options, **changes, **_label_options(vm, options, selector)), check_mode)
    if not is_handed_over and not _has_labels(vm, selector):
        warning = f"{name} already exists, and joins this set: a task with purge can delete the VM from now on"
        result["warnings"] = [*result.get("warnings", ()), warning]
    return result


def _find_vm(client: Client, options: dict, selector: dict) -> dict | None:
    name, former_name = options["name"], options.get("former_name")
    vm = find(client, name)
    former = find(client, former_name) if former_name else None
    if vm is None:
        if former is None and options["state"] != "absent":
            _require_former_tenant(client, options)
        return former
    if former is None:
        return vm
    # After the rename, another set or tenant may have given the former name to a VM of its own.
    is_former_foreign = former["tenant"] != vm["tenant"] or not _has_labels(former, selector)
    if is_former_foreign and _has_labels(vm, selector) and not _is_handed_over(former, options):
        return vm
    message = f"both {former_name} and {name} exist: remove former_name, or rename or delete one of the VMs"
    raise ApiError("already_exists", message, field="former_name", reason="name_in_use")


def _require_former_tenant(client: Client, options: dict) -> None:
    """Refuse to create an empty VM in place of one that the caller cannot see."""
    tenant = options.get("former_tenant")
    tenants = client.call("TokenService/WhoAmI", {})["tenants"] if tenant else ()
    if tenants and tenant not in tenants:
        message = f"a transfer from tenant {tenant} needs a token for both tenants. For a new VM, remove this option"
        raise ApiError("permission_denied", message, field="former_tenant")


def _is_handed_over(vm: dict, options: dict) -> bool:
    """Return whether the VM is still where the entry says that it comes from. A deletion takes over nothing."""
    former_selector = string_map("former_selector", options.get("former_selector"))
    is_in_former_set = bool(former_selector) and _has_labels(vm, former_selector)
    return options["state"] != "absent" and (is_in_former_set or vm["tenant"] == options.get("former_tenant"))


def _has_labels(vm: dict, labels: dict) -> bool:
    return labels.items() <= vm["spec"]["labels"].items()


def _conflicts(vm: dict, selector: dict) -> dict:
    """Return the VM's labels that show that it belongs to another set."""
    return {key: value for key, value in vm["spec"]["labels"].items() if selector.get(key, value) != value}


def _other_set_error(vm: dict, options: dict, conflicts: dict) -> ApiError:
    labels = ", ".join(map("=".join, conflicts.items()))
    message = f"VM {vm['spec']['name']} belongs to the set {labels}: choose another name"
    if options["state"] != "absent":
        message += f", or move the VM to this set with 'former_selector: {json.dumps(conflicts)}'"
    return ApiError("failed_precondition", message, field="selector", reason="name_in_use")


def _label_options(vm: dict, options: dict, selector: dict) -> dict:
    """Give the VM the labels of its set in place of those of its former set. Other labels stay unless declared."""
    changes: dict = {}
    if options["labels"] is None and not _has_labels(vm, selector):
        changes.update(labels=selector, purge_labels=False)
    former_selector = string_map("former_selector", options.get("former_selector"))
    obsolete = sorted(former_selector.keys() - (options["labels"] or selector).keys())
    replaces_labels = options["labels"] is not None and options["purge_labels"]
    if obsolete and _has_labels(vm, former_selector) and not replaces_labels:
        changes["remove_labels"] = sorted({*(options["remove_labels"] or ()), *obsolete})
    return changes
