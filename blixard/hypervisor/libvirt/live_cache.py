"""Turns O_DIRECT off for a file that a running guest has open.

libvirt opens the target of a block copy, and an overlay, with the cache mode of the original disk,
and has no call to change that mode. See docs/design/storage.md#cache-modes.
"""

from __future__ import annotations

from typing import Any

from blixard.hypervisor.host.direct_io import has_data_checksums
from blixard.hypervisor.libvirt.checkpoints.bitmaps import qmp_command
from blixard.model.errors import BlixardError, Code


def end_unsafe_direct_io(domain: Any, path: str) -> None:
    """Make QEMU use the page cache for `path`, if its file system requires that. Blocks."""
    if not ((nodes := _direct_nodes(domain, path)) and has_data_checksums(path)):
        return
    # Unlike blockdev-reopen, this command keeps the node's other options, which only libvirt knows.
    for node in nodes:
        command = f'qemu-io {node} "reopen -o cache.direct=off"'
        qmp_command(domain, "human-monitor-command", command_line=command)
    if _direct_nodes(domain, path):  # The command does not report a failure.
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"O_DIRECT is unsafe for {path}, and the running guest cannot turn it off: stop the "
            "VM, and try again",
        )


def _direct_nodes(domain: Any, path: str) -> list[str]:
    return [
        node["node-name"]
        for node in qmp_command(domain, "query-named-block-nodes", flat=True)
        if (node["drv"], node["file"]) == ("file", path) and node["cache"]["direct"]
    ]
