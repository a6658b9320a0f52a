# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Completes the dictionaries of a VM task, which the API takes only as a whole."""

from __future__ import annotations

from typing import Callable

from ansible_collections.blixard.core.plugins.module_utils._change import reset_warnings

_NO_RULES = {"apart": [], "together": [], "prefer_apart": [], "prefer_together": [], "node_labels": {}}
_NEW_REPLICATION = {"copies": 1, "every_seconds": 60}


def complete_suboptions(params: dict, find_vm: Callable[[str], dict | None]) -> tuple[dict, list[str]]:
    """Return the options with all suboptions of `protect` and `placement`, and warnings.

    An omitted replication setting keeps its value. An omitted placement rule is removed, with a warning.
    """
    given = {
        option: {name: value for name, value in params[option].items() if value is not None}
        for option in ("protect", "placement")
        if params[option] is not None and None in params[option].values()
    }
    if not given or params["state"] == "absent":
        return params, []
    vm = find_vm(params["name"]) or (params["new_name"] and find_vm(params["new_name"]))
    spec = vm["spec"] if vm else {}
    params, lost = dict(params), []
    if "protect" in given:
        current = spec["protect"] if (spec.get("protect") or {}).get("copies") else _NEW_REPLICATION
        params["protect"] = {"copies": current["copies"], "every": current["every_seconds"], **given["protect"]}
    if "placement" in given:
        params["placement"] = {**_NO_RULES, **given["placement"]}
        if given["placement"]:  # An empty dictionary asks for the removal of all rules.
            rules = (spec.get("placement") or {}).items()
            lost = [f"placement.{rule}" for rule, value in rules if value and rule not in given["placement"]]
    return params, reset_warnings(f"VM {params['name']}", lost)
