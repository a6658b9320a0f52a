# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Recognizes the tasks that delete or overwrite data. Such a task must not depend on a missing value."""

from __future__ import annotations

from collections.abc import Mapping

from ansible.module_utils.parsing.convert_bool import boolean
from ansible_collections.blixard.core.plugins.module_utils import _argspec
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

DELETING_STATES = ("absent", "purged", "pruned", "reverted", "trashed")
_DELETING_FLAGS = ("purge", "replace", "data_lost", "host_is_off")
_ENTRY_REMOVALS = ("remove_labels", "remove_ingress", "remove_egress", "remove_allowed_addresses")


def is_deletion(spec: Mapping, args: Mapping) -> bool:
    """Return whether a task deletes or overwrites a resource. The arguments need not be validated yet."""
    if spec is _argspec.VM_RECREATE_DISK or spec is _argspec.VM_RECOVER:
        return True
    if spec is _argspec.VM_LIVE_COPY:
        return state_of(args) == "cancelled"
    return any(
        state_of(options) in DELETING_STATES
        or any(boolean(str(options.get(flag)), strict=False) for flag in _DELETING_FLAGS)
        for options in _option_sets(args)
    )


def may_delete_data(spec: Mapping, params: Mapping) -> bool:
    """Return whether a task is a deletion, or has a setting that makes the cluster delete copies of VMs."""
    removes_replicas = any((options.get("protect") or {}).get("copies") == 0 for options in _option_sets(params))
    return is_deletion(spec, params) or removes_replicas or params.get("keep") is not None


def check_entry_removals(args: Mapping) -> None:
    """Refuse a task that is meant to remove a label or a rule, but would delete the VM or the security group."""
    for options in _option_sets(args):
        for name in _ENTRY_REMOVALS:
            if options.get(name) and state_of(options) == "absent":
                message = "state=absent would delete the whole resource: omit the state to remove only these entries"
                raise ApiError("invalid_argument", message, field=name)


def state_of(options: Mapping) -> str:
    """Return the option `state` in its normal form."""
    return str(options.get("state") or "").strip().lower()


def _option_sets(args: Mapping) -> list[Mapping]:
    """Return the task's options and, for blixard_vms, the defaults and the options of each VM."""
    vms = args.get("vms")
    candidates = [args, args.get("defaults"), *(vms if isinstance(vms, (list, tuple)) else ())]
    return [options for options in candidates if isinstance(options, Mapping)]
