"""Helpers for backup operations and restore drills on an in-process node."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.model import requests as r
from blixard.model.cluster import Role
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.transport.inproc import InprocTransport

_KINDS = {"operation_failed", "drill_failed", "drill_overdue", "backup_failing", "vm_down"}


def client_of(
    node: InProcessNode, role: Role = Role.ADMIN, tenants: tuple[str, ...] = ()
) -> AsyncClient:
    principal = replace(ROLES[role], tenants=tenants)
    return AsyncClient(wire=InprocTransport(node.pipeline, principal))


async def problems(node: InProcessNode, tenants: tuple[str, ...] = ()) -> set[tuple[str, str]]:
    """Return the kind and subject of each problem that a backup or a drill could cause."""
    request = r.ListProblemsRequest()
    reply = await node.call("ProblemService/ListProblems", request, tenants=tenants)
    return {(found.kind, found.subject) for found in reply.problems if found.kind in _KINDS}
