"""Keeps the import paths of earlier releases working for modules that moved into subpackages.

An old path yields the same module object as the new path, so both share their classes.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

PACKAGE = "blixard.model"
NEW_PATHS = {
    "boot_state": "formats.boot_state",
    "checksums": "syntax.checksums",
    "command": "replicated.commands",
    "disk_damage": "replicated.disk_damage",
    "durations": "syntax.durations",
    "governing_requests": "requests.policies",
    "member": "replicated.members",
    "record": "replicated.records",
    "request_id": "syntax.request_id",
    "rule": "syntax.rule",
    "saved_text": "syntax.text_files",
    "secret": "replicated.secret",
    "sizes": "syntax.sizes",
    "snapshot": "replicated.snapshots",
    "spelling": "syntax.parse",
    "stored_spec": "replicated.stored_spec",
    "subnet": "syntax.subnet",
    "taken": "replicated.resource_usage",
    "times_of_day": "syntax.times_of_day",
    "tunnel": "formats.tunnel_offer",
    "validate": "syntax.validate",
    "vm_archive": "formats.vm_archive",
    "vm_backup_commands": "replicated.backup_commands",
}


def moved_module(name: str) -> ModuleType:
    """Imports the module that was released as ``blixard.model.NAME``."""
    if name not in NEW_PATHS:
        raise AttributeError(f"module {PACKAGE!r} has no attribute {name!r}")
    return import_module(f"{PACKAGE}.{NEW_PATHS[name]}")


class MovedModuleFinder:
    """Finds and loads the old paths.

    The class does not inherit from `importlib.abc`, because that import would slow down the CLI.
    """

    def find_spec(self, path: str, *_: object) -> ModuleSpec | None:
        package, _dot, name = path.rpartition(".")
        if package != PACKAGE or name not in NEW_PATHS:
            return None
        return ModuleSpec(path, self)  # type: ignore[arg-type]  # a duck-typed loader

    def create_module(self, spec: ModuleSpec) -> None:
        """Requests the default placeholder, which `exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = moved_module(module.__name__.rpartition(".")[2])
