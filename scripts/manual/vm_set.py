"""Generates the documentation of the suboptions of blixard_vms from that of blixard_vm."""

from __future__ import annotations

import re
from typing import Any

from manual import collection

FIRST_VERSION = (0, 9, 0)
"""The version that added blixard_vms. No suboption is older."""
_SET_OPTIONS = ("wait", "wait_timeout")
"""The options that blixard_vms takes once for all VMs."""
_NOT_PER_VM = ("new_name", "new_tenant", "backups_from", *_SET_OPTIONS)
_ENTRY_OPTIONS = {
    "former_name": {
        "description": [
            "If only a VM with this name exists, rename that VM to O(vms[].name). If neither VM "
            "exists, the VM is created.",
            "The entry fails if both VMs exist, unless the rename is done and the former name now "
            "belongs to a VM of another set or tenant.",
        ],
        "type": "str",
        "version_added": "0.20.0",
    },
    "former_tenant": {
        "description": [
            "If the VM belongs to this tenant, transfer it to O(vms[].tenant) as "
            "O(blixard.core.blixard_vm#module:new_tenant) does, and move it into this set.",
            "The caller must be authorized for both tenants until the VM has been transferred.",
        ],
        "type": "str",
        "version_added": "0.20.0",
    },
    "former_selector": {
        "description": [
            "The O(selector) of the VM's former set. If the VM has all of these labels, the labels "
            "of this set replace them.",
        ],
        "type": "dict",
        "version_added": "0.20.0",
    },
}
"""The options that only an entry of the list has."""


def fragment() -> str:
    """Return the source of the documentation fragment."""
    documented = collection.module_options("blixard_vm")
    per_vm = {
        name: _suboption(option) for name, option in documented.items() if name not in _NOT_PER_VM
    }
    # Both lists share the same objects, so the YAML contains each text once.
    defaults = {name: option for name, option in per_vm.items() if name != "name"}
    options = {
        "vms": {"suboptions": per_vm | _ENTRY_OPTIONS},
        "defaults": {"suboptions": defaults},
    }
    summary = "The options that blixard_vms takes for each VM."
    return collection.fragment_source("modules/blixard_vm.py", summary, options)


def _suboption(option: dict[str, Any]) -> dict[str, Any]:
    """Adapt an option for per-VM use.

    Its default is dropped, because it would override `defaults`.
    """
    result = _adapted(option)
    if "default" in result:
        value = str(result.pop("default")).lower()
        result["description"].append(f"The default is V({value}).")
    return result


def _adapted(option: dict[str, Any]) -> dict[str, Any]:
    result = dict(option)
    paragraphs = option["description"]
    paragraphs = [paragraphs] if isinstance(paragraphs, str) else paragraphs
    result["description"] = [_with_references(paragraph) for paragraph in paragraphs]
    if tuple(map(int, option.get("version_added", "0").split("."))) <= FIRST_VERSION:
        result.pop("version_added", None)
    if "suboptions" in option:
        result["suboptions"] = {name: _adapted(sub) for name, sub in option["suboptions"].items()}
    return result


def _with_references(text: str) -> str:
    """Rewrite references to options and return values so that they resolve within blixard_vms."""

    def adapted(match: re.Match[str]) -> str:
        kind, name = match.groups()
        if kind == "O" and name not in _NOT_PER_VM:
            return f"O(vms[].{name}"
        if kind == "O" and name in _SET_OPTIONS:
            return match[0]
        return f"{kind}(blixard.core.blixard_vm#module:{name}"

    # A reference that already names its module needs no change.
    return re.sub(r"\b(O|RV)\((?![\w.]+#)(\w+)", adapted, text)
