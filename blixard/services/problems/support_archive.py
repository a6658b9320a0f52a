"""Implements ExportSupportArchive, which packs the diagnostics of all reachable nodes."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.observability.support_archive import CALL_TIMEOUT_SECONDS, SupportArchive
from blixard.schema.methods import BY_KEY
from blixard.services.base.call import Call
from blixard.services.base.context import CallContext
from blixard.services.cluster.state_backup import PART_BYTES

Route = Callable[[Call], Awaitable[Value]]
"""Runs a call on the responsible node."""


class SupportArchiveService:
    """The handler for support archives."""

    def __init__(self, route: Route) -> None:
        self._route = route

    async def export(
        self, ctx: CallContext, request: r.ExportSupportArchiveRequest
    ) -> AsyncIterator[r.SupportArchivePart]:
        """Stream the archive, followed by its description."""
        archive, source = SupportArchive(), _CallerSource(self._route, ctx.call)
        if request.dry_run:
            yield r.SupportArchivePart(file_name=archive.file_name)
            return
        other_nodes = await archive.add_node(source)
        await archive.add_cluster(source, other_nodes)
        content = await in_thread(archive.pack)
        for offset in range(0, len(content), PART_BYTES):
            yield r.SupportArchivePart(data=content[offset : offset + PART_BYTES])
        yield r.SupportArchivePart(
            file_name=archive.file_name,
            sha256=hashlib.sha256(content).hexdigest(),
            nodes=tuple(sorted(archive.nodes)),
            warnings=archive.warnings(),
        )


class _CallerSource:
    """Makes calls as the archive's caller, so that each node authorizes and audits that caller."""

    def __init__(self, route: Route, call: Call) -> None:
        self._route = route
        self._call = call

    async def node_diagnostics(self, name: str) -> r.NodeDiagnostics:
        request = r.GetNodeDiagnosticsRequest(name=name)
        reply = await self._run("ProblemService/GetNodeDiagnostics", request)
        assert isinstance(reply, r.NodeDiagnostics)
        return reply

    async def problems(self) -> Value:
        return await self._run("ProblemService/ListProblems", r.ListProblemsRequest())

    async def members(self) -> Value:
        return await self._run("MemberService/ListMembers", r.ListMembersRequest())

    async def _run(self, method_key: str, request: Value) -> Value:
        deadline = asyncio.get_running_loop().time() + CALL_TIMEOUT_SECONDS
        call = replace(self._call, method=BY_KEY[method_key], request=request, deadline=deadline)
        try:
            async with asyncio.timeout_at(deadline):
                return await self._route(call)
        except TimeoutError as error:
            message = f"the node did not answer within {CALL_TIMEOUT_SECONDS:g} s"
            raise BlixardError(Code.DEADLINE_EXCEEDED, message) from error
