"""A cluster without IO, whose facts a test can change before it applies the rules."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from blixard.model.cluster import Member, MemberClock, MemberState
from blixard.model.pool import DiskLocation, PoolMount, PoolRecord, PoolReport, PoolSpec
from blixard.model.problem import Problem
from blixard.model.replicated import commands as c
from blixard.model.requests import NodeObservations
from blixard.model.transport import PathKind, PeerPath, RelayConnection
from blixard.services.problems.facts import Facts
from blixard.services.problems.rules import find_problems
from blixard.state.scope import Scope
from blixard.state.tables import vms as vm_table
from tests.support.clusters.ha_model import HaCluster
from tests.support.storage.pools import NFS4, with_safe_fencing

RELAY = "https://relay.example.org"


class World(HaCluster):
    """Has the protected VM ``web`` on ``n1``, with a replica on ``n2``."""

    def __init__(self, size: int = 3) -> None:
        super().__init__(size)
        self.has_quorum = True
        self.catalog: frozenset[str] = frozenset()
        self.clocks: dict[str, MemberClock] = {}
        self.observations = dict.fromkeys(self.names, NodeObservations())
        self.add_vm()

    def facts(self, *tenants: str) -> Facts:
        members = tuple(
            Member(
                name=name,
                votes=self.state.members[name].role == "voter",
                state=MemberState.UNREACHABLE if name in self.down else MemberState.READY,
                clock=self.clocks.get(name),
            )
            for name in self.names
        )
        return Facts(
            state=Scope(tenants).view(self.state) if tenants else self.state,
            node=self.leader,
            now_ms=self.now_ms,
            has_quorum=self.has_quorum,
            members=members,
            observations=self.observations,
            catalog=self.catalog,
        )

    def problems(self, *tenants: str) -> list[Problem]:
        return find_problems(self.facts(*tenants))

    def lose(self, node: str) -> None:
        self.fail(node)
        self.commit(c.NoteSilence(node=node, silent=True))

    def put(self, table: str, key: str, record: object) -> None:
        self.state = replace(self.state, **{table: getattr(self.state, table).insert(key, record)})

    def change_vm(self, name: str = "web", **fields: Any) -> None:
        self.state = vm_table.put(self.state, replace(self.vm(name), **fields))

    def observe(self, node: str, **fields: Any) -> None:
        self.observations[node] = replace(self.observations[node], **fields)

    def add_pool(self, mount: PoolMount = NFS4, tenant: str = "", **report: Any) -> None:
        """Add the shared pool ``nas``. `report` describes the pool on ``n1``."""
        reports = {name: PoolReport(token=name) for name in self.names}
        reports["n1"] = replace(reports["n1"], **report)
        spec = PoolSpec(name="nas", path="/mnt/nas", shared=True, tenant=tenant)
        pool = PoolRecord(spec=spec, id="1", reports=reports, verified=self.names)
        self.put("pools", "nas", with_safe_fencing(pool, mount))

    def move_to_pool(self, name: str = "web") -> None:
        spec = self.vm(name).spec
        spec = replace(spec, pool="nas", protect=replace(spec.protect, copies=0))
        location = DiskLocation(pool="nas", is_shared=True)
        self.change_vm(name, spec=spec, root_location=location, standbys=())

    def behind_nat(
        self, *nodes: str, path: PathKind = PathKind.RELAY, relays: tuple[str, ...] = (RELAY,)
    ) -> None:
        """Let the nodes reach each other only over QUIC."""
        connections = tuple(RelayConnection(url=url, connected=True) for url in relays)
        for node in nodes:
            peers = (peer for peer in nodes if peer != node)
            paths = tuple(PeerPath(node=peer, path=path, tcp_unreachable=True) for peer in peers)
            self.observe(node, paths=paths, relays=connections)
