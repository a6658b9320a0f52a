"""Runs the collection's action plugins in this process."""

from __future__ import annotations

from importlib import import_module
from types import SimpleNamespace
from typing import Any


def run_task(module: str, *, check: bool = False, **arguments: Any) -> dict[str, Any]:
    """Run a task as the controller does, which includes the preparation of its options."""
    plugin = import_module(f"ansible_collections.blixard.core.plugins.action.blixard_{module}")
    task = SimpleNamespace(
        action=module,
        args=arguments,
        check_mode=check,
        diff=True,
        no_log=True,
        async_val=0,
        environment=None,
    )
    shell = SimpleNamespace(tmpdir=None, env_prefix=lambda **_: "")
    connection = SimpleNamespace(transport="local", become=None, _shell=shell)
    result = plugin.ActionModule(task, connection, None, None, None, None).run(task_vars={})
    return {key: value for key, value in result.items() if key != "invocation"}
