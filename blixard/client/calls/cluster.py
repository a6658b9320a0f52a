"""Client methods for cluster status, cluster-wide settings, the audit log and state backups."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping, Sequence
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


class ClusterCalls(Calls):
    """AsyncClient's methods for the cluster as a whole."""

    async def status(self) -> r.GetClusterStatusReply:
        """Return the cluster's ID, leader, nodes, resource counts and CA fingerprint."""
        return await self._unary(r.GetClusterStatusRequest(), r.GetClusterStatusReply)

    async def health(self) -> r.HealthCheckReply:
        """Return whether the daemon is healthy and, if it is not, the reason."""
        return await self._unary(r.HealthCheckRequest(), r.HealthCheckReply)

    async def problems(self) -> r.ListProblemsReply:
        """List the cluster's problems with their remedies. Works without quorum."""
        return await self._unary(r.ListProblemsRequest(), r.ListProblemsReply)

    async def node_diagnostics(self, name: str = "") -> r.NodeDiagnostics:
        """Return a node's versions, settings, host checks and recent logs. Works without quorum.

        An empty `name` selects the connected node. The node can take a minute to answer.
        """
        return await self._unary(r.GetNodeDiagnosticsRequest(name=name), r.NodeDiagnostics)

    async def export_playbook(
        self, *, tenant: str = "", vms: Sequence[str] = (), labels: Mapping[str, str] | None = None
    ) -> r.ExportPlaybookReply:
        """Return the cluster, a tenant or some VMs as an Ansible playbook."""
        request = r.ExportPlaybookRequest(tenant=tenant, vms=tuple(vms), labels=dict(labels or {}))
        return await self._unary(request, r.ExportPlaybookReply)

    def support_archive(self) -> AsyncGenerator[r.SupportArchivePart, None]:
        """Stream the diagnostics of all reachable nodes as one archive. Works without quorum."""
        return self._stream_items(r.ExportSupportArchiveRequest(), r.SupportArchivePart)

    async def nodes(self) -> r.ListNodesReply:
        """List the cluster's nodes."""
        return await self._unary(r.ListNodesRequest(), r.ListNodesReply)

    async def platform(self) -> r.PlatformReply:
        """Return the CPU baseline and machine type for new VMs, and what each node supports."""
        return await self._unary(r.GetPlatformRequest(), r.PlatformReply)

    async def raise_platform(self, *, dry_run: bool = False) -> r.PlatformReply:
        """Upgrade the CPU baseline for new VMs to the newest that all nodes support.

        :raises BlixardError: FAILED_PRECONDITION if the nodes have no CPU or machine type in
            common.
        """
        return await self._unary(r.RaisePlatformRequest(dry_run=dry_run), r.PlatformReply)

    async def placement_rules(self) -> r.PlacementRulesReply:
        """Return the cluster's overcommit limits, placement strategy and load balancing."""
        return await self._unary(r.GetPlacementRulesRequest(), r.PlacementRulesReply)

    async def set_placement_rules(
        self, rules: PlacementRules, update_mask: Sequence[str], *, expect_revision: int = 0
    ) -> r.PlacementRulesReply:
        """Change the placement rules that `update_mask` names.

        Setting a limit also sets `enforced`, so that VMs that exceed the limits are refused. To
        prevent that, name `enforced` in `update_mask` and set it to False.

        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        """
        request = r.SetPlacementRulesRequest(
            rules=rules, update_mask=tuple(update_mask), expect_revision=expect_revision
        )
        return await self._unary(request, r.PlacementRulesReply)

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
        newest_first: bool = False,
        limit: int = 0,
    ) -> AsyncGenerator[AuditEvent, None]:
        """Stream the cluster's audit records that match all filters, in time order.

        Times are Unix time in milliseconds. A denied call is recorded only on the node that denied
        it. If a node does not respond, its denied calls are missing, and a record with the method
        ``unread`` names that node. With `from_index`, only changes are returned, starting at that
        Raft log index. A `limit` of 0 means no limit, or 1000 records with `newest_first`.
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
            newest_first=newest_first,
            limit=limit,
        )
        async with aclosing(self._stream_items(request, r.ListAuditEventsReply)) as items:
            async for item in items:
                yield present(item.event, "event")

    async def vm_events(
        self, name: str, *, limit: int = 0, before_index: int = 0
    ) -> tuple[AuditEvent, ...]:
        """List a VM's changes, newest first. Requires only permission to see the VM.

        A `limit` of 0 means 100. For the next page, pass the last `index` as `before_index`.
        """
        request = r.ListVmEventsRequest(name=name, limit=limit, before_index=before_index)
        return (await self._unary(request, r.ListVmEventsReply)).events

    async def verify_audit(self) -> r.VerifyAuditReply:
        """Verify the audit log of the connected node, and report the first broken record."""
        return await self._unary(r.VerifyAuditRequest(), r.VerifyAuditReply)

    async def backup_state(self, path: Path, *, overwrite: bool = False) -> int:
        """Back up the cluster's replicated state to a local file, and return the file's size.

        The file is created atomically. It does not contain images or disks.

        :raises BlixardError: for field ``path``: INVALID_ARGUMENT if the file cannot be written,
            ALREADY_EXISTS if it exists.
        """
        # Import the state machine here, because it is slow to import and no other method needs it.
        from blixard.state.nodes.state_backup import extract_snapshot  # noqa: PLC0415

        target = await in_thread(
            lambda: FileTarget(path, overwrite=overwrite, mode=0o600), undo=FileTarget.discard
        )
        try:
            async with aclosing(self._stream_items(r.BackupStateRequest(), r.BackupPart)) as parts:
                content = b"".join([part.data async for part in parts])
            try:
                extract_snapshot(content)
            except ValueError as error:
                message = f"the backup was corrupted in transit: {error}"
                raise BlixardError(Code.INTERNAL, message) from error
            await in_thread(lambda: target.write(0, content))
            await in_thread(lambda: target.finish(sha256(content).hexdigest()))
        finally:
            await in_thread(target.discard)
        return len(content)
