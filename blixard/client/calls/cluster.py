"""The cluster as a whole: its state, its audit log, its backup."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from hashlib import sha256
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.client.calls.base import Calls, present
from blixard.client.download import FileTarget
from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import PlacementRules
from blixard.state.backup import data_of


class ClusterCalls(Calls):
    """A group of AsyncClient's calls."""

    async def status(self) -> r.GetClusterStatusReply:
        """The cluster: id, leader, nodes, counts, the CA's fingerprint."""
        return await self._ask(r.GetClusterStatusRequest(), r.GetClusterStatusReply)

    async def health(self) -> r.HealthCheckReply:
        """Whether the daemon serves, and why not."""
        return await self._ask(r.HealthCheckRequest(), r.HealthCheckReply)

    async def nodes(self) -> r.ListNodesReply:
        """The cluster's nodes."""
        return await self._ask(r.ListNodesRequest(), r.ListNodesReply)

    async def platform(self) -> r.PlatformReply:
        """What machine and CPU new VMs get, and what the members could give them."""
        return await self._ask(r.GetPlatformRequest(), r.PlatformReply)

    async def raise_platform(self, *, dry_run: bool = False) -> r.PlatformReply:
        """Have new VMs get the newest machine and CPU that all members have.

        :raises BlixardError: FAILED_PRECONDITION where they have none in common.
        """
        return await self._ask(r.RaisePlatformRequest(dry_run=dry_run), r.PlatformReply)

    async def placement_rules(self) -> r.PlacementRulesReply:
        """How full nodes may be, and which of them gets a VM."""
        return await self._ask(r.GetPlacementRulesRequest(), r.PlacementRulesReply)

    async def set_placement_rules(
        self, rules: PlacementRules, update_mask: Sequence[str]
    ) -> r.PlacementRulesReply:
        """Change the rules that `update_mask` names. Who sets a limit enforces it, unless
        `enforced` is named as well.
        """
        request = r.SetPlacementRulesRequest(rules=rules, update_mask=tuple(update_mask))
        return await self._ask(request, r.PlacementRulesReply)

    async def audit_events(
        self,
        *,
        since_ms: int = 0,
        vm: str = "",
        until_ms: int = 0,
        principal: str = "",
        tenant: str = "",
        method: str = "",
        result: str = "",
        from_index: int = 0,
    ) -> AsyncGenerator[AuditEvent, None]:
        """The audit records of the cluster that pass every filter, by time.

        Times are Unix times. A record whose method is ``unread`` names a node that did not answer:
        what that denied is missing. With `from_index`: only changes, from that log entry on.
        """
        request = r.ListAuditEventsRequest(
            since_ms=since_ms,
            vm=vm,
            until_ms=until_ms,
            principal=principal,
            tenant=tenant,
            method=method,
            result=result,
            from_index=from_index,
        )
        async with aclosing(self._items(request, r.ListAuditEventsReply)) as items:
            async for item in items:
                yield present(item.event, "event")

    async def verify_audit(self) -> r.VerifyAuditReply:
        """Whether the audit log of the node that is called is whole, and where it is not."""
        return await self._ask(r.VerifyAuditRequest(), r.VerifyAuditReply)

    async def backup_state(self, path: Path, *, overwrite: bool = False) -> int:
        """Write the cluster's replicated state to a file, which appears whole or not at all.

        Returns its size. Images and disks are not in it.

        :raises BlixardError: as FileTarget.
        """
        target = await in_thread(lambda: FileTarget(path, overwrite=overwrite, mode=0o600))
        try:
            async with aclosing(self._items(r.BackupStateRequest(), r.BackupPart)) as parts:
                content = b"".join([part.data async for part in parts])
            try:
                data_of(content)
            except ValueError as error:
                message = f"the backup did not arrive as it was sent: {error}"
                raise BlixardError(Code.INTERNAL, message) from error
            await in_thread(lambda: target.write(0, content))
            await in_thread(lambda: target.finish(sha256(content).hexdigest()))
        finally:
            await in_thread(target.discard)
        return len(content)
