"""Finds out whether cloud-init has finished in a local guest, for the wait condition."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from pathlib import Path

from blixard.cloud_init.result import (
    RESULT_BYTES_MAX,
    RESULT_PATH,
    ConsoleScanner,
    Result,
    parse_result_file,
)
from blixard.hypervisor.host.console_log import LogReader
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.vm import cloud_init_results
from blixard.services.base.node_context import NodeContext

POLL_SECONDS = 3.0
"""The interval between reads of the result file, about which the guest agent sends no event."""


class CloudInitWatch:
    """Watches one start of a guest, whose output begins at `offset` in the log file `inode`.

    The result file is the better source. The console serves guests without an agent, and those
    whose agent may not read files, as in the Red Hat family.
    """

    def __init__(self, node_ctx: NodeContext, log: Path, offset: int, inode: int) -> None:
        self._node_ctx = node_ctx
        self._log, self._offset = log, offset
        self._reader = LogReader(log, offset, inode)
        self._console: ConsoleScanner | None = None
        self._next_poll = 0.0
        self._file_result: Result | None = None

    def close(self) -> None:
        """Close the console log. Blocking."""
        self._reader.close()

    async def has_finished(self, record: VmRecord) -> bool:
        """Return whether cloud-init has finished.

        :raises BlixardError: FAILED_PRECONDITION if it has finished with errors.
        """
        earlier = self._console.result if self._console else None
        console = await asyncio.to_thread(self._scan_console)
        now = asyncio.get_running_loop().time
        if console.result != earlier or now() >= self._next_poll:
            self._file_result = await self._read_result_file(record)
            self._next_poll = now() + POLL_SECONDS
        result = console.result
        if self._file_result:
            result = Result((*console.errors_before_reboot, *self._file_result.errors))
        if result and result.errors:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cloud-init failed in VM {record.name}: {'; '.join(result.errors)}. The output "
                "of its commands is in the guest's /var/log/cloud-init-output.log",
                reason=Reason.CLOUD_INIT_FAILED,
            )
        return result is not None

    def _scan_console(self) -> ConsoleScanner:
        saved = cloud_init_results.recall(self._log, self._offset)
        console = self._console = self._console or ConsoleScanner(saved)
        while output := self._reader.read():
            console.feed(output)
        if console.result != saved:
            cloud_init_results.remember(self._log, self._offset, console.result)
        return console

    async def _read_result_file(self, record: VmRecord) -> Result | None:
        if not record.report.agent_connected:
            return None
        content = b""
        try:
            hypervisor = self._node_ctx.hypervisor()
            async with aclosing(hypervisor.read_from_guest(record.uuid, RESULT_PATH)) as parts:
                async for part in parts:
                    if isinstance(part, bytes):
                        content += part
                    elif part.size_bytes > RESULT_BYTES_MAX:
                        return None
        except BlixardError:
            return None  # The file does not exist yet, or the agent refuses or is restarting.
        return parse_result_file(content)
