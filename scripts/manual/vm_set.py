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


def fragment() -> str:
    """Return the source of the documentation fragment."""
    documented = collection.module_options("blixard_vm")
    per_vm = {
        name: _suboption(option) for name, option in documented.items() if name not in _NOT_PER_VM
    }
    # Both lists share the same objects, so the YAML contains each text once.
    defaults = {name: option for name, option in per_vm.items() if name != "name"}
    options = {"vms": {"suboptions": per_vm}, "defaults": {"suboptions": defaults}}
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
