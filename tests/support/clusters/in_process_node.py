"""A complete in-process node without listeners, with the real log, store, loops and pipeline."""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from blixard.aiokit.watermark import Watermark
from blixard.config import settings as s
from blixard.consensus.raft.no_network import NoNetwork
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.host.hypervisor import configured_networks
from blixard.daemon.node import Node
from blixard.daemon.runtime import NodeRuntime, open_secrets
from blixard.hypervisor.fake import FakeBackend, Faults
from blixard.images.store import ImageStore
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import EnrolmentRecord, MemberRecord, MemberRole
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.syntax import request_id as ids
from blixard.model.vm import VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from blixard.services.pipeline import Pipeline
from blixard.state import codec
from blixard.state.cluster import ClusterState
from tests.support.clusters.no_peers import NoCertificates, NoClusterSwitch, NoPeers
from tests.support.memory_members import MemoryLog, MemoryMember

ROLES = {role: Principal(kind="token", name=f"the-{role.value}", role=role) for role in Role}
CALL_KEYWORDS = ("role", "tenants", "request_id", "body")
"""Keyword arguments that belong to the call rather than to the request."""
Failure = Callable[[str, str], BlixardError | None]


class InProcessNode:
    """A node that can be started and stopped repeatedly on the same files.

    `calls` counts backend calls by name. `fail` runs before each backend call and can inject an
    error.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self.import_dir = root / "import"
        self.import_dir.mkdir(parents=True, exist_ok=True)
        (root / "vms").mkdir(exist_ok=True)
        self.remote_url = ""
        self.clock_offset_ms = 0
        self.calls: Counter[str] = Counter()
        self._call_count = Watermark()
        self.fail: Failure = lambda operation, uuid: None
        self.deaf = False
        self.log = MemoryLog()
        self.defects: list[BaseException] = []
        self.settings = s.Settings(
            node=s.Node(name="n1", data_dir=str(root), run_dir=str(root / "run")),
            p2p=s.P2p(image_cache_dir=str(root / "images")),
            images=s.Images(
                import_dirs=(str(self.import_dir),),
                max_virtual_size_gb=1,
                allow_addresses=("127.0.0.1/32",),
            ),
            vm=s.Vm(backend="fake", stop_timeout_seconds=30),
            networks={"lan": s.Network(bridge="br0")},
        )
        self.use_backup_store(str(root / "backups"))
        self.node: Node
        self.peers: NoPeers
        self.runtime: NodeRuntime
        self.pipeline: Pipeline
        self.backend: FakeBackend

    def use_backup_store(
        self, store: str, old_keys: tuple[str, ...] = (), key: Path | None = None
    ) -> None:
        """Use the directory `store` as the backup store ``nas`` from the next start on."""
        keys = {} if key is None else {"nas": str(key)}
        backup = s.Backup(stores={"nas": store}, keys=keys, old_keys=old_keys)
        self.settings = replace(self.settings, backup=backup)

    async def start(self, *, serve: bool = True) -> None:
        """Start a new node on the existing files. Without `serve`, it does not manage VMs."""
        self.node = Node(
            self.settings,
            NoNetwork(),
            now_ms=lambda: unix_ms() + self.clock_offset_ms,
            on_failure=self.defects.append,
        )
        await self.node.open()
        await self.node.wait_for_state()
        self.peers = NoPeers()
        self.runtime = NodeRuntime(
            self.node,
            self.peers,
            membership=MemoryMember(self.log, 1),
            secrets=await open_secrets(self.node),
            certificates=NoCertificates(),
            ca_sha256="ca",
            cluster_switch=NoClusterSwitch(),
        )
        await self.runtime.open()
        self.pipeline = self.runtime.pipeline
        faults = Faults(failure=self._on_backend_call, ignores_power_button=lambda uuid: self.deaf)
        self.backend = FakeBackend(
            self.root / "fake", faults=faults, networks=configured_networks(self.settings)
        )
        await self.backend.open()
        if serve:
            await self.start_local_loops()
            self.runtime.start_cluster_loops()
            await self.until(lambda: "n1" in self.state.members)
            # Wait for the node's capacity report, so that the state is stable when tests compare
            # it.
            await self.until(lambda: "n1" in self.state.rooms)

    async def start_local_loops(self) -> None:
        """Manage VMs and serve calls, after a start without `serve`."""
        await self.runtime.start_local_loops(self.backend, "127.0.0.1:1")
        self.node.not_ready_reason = ""

    async def stop(self) -> None:
        try:
            await self.runtime.close()
        finally:
            await self.node.close()
        await self.backend.close()
        assert not self.defects, self.defects

    def _on_backend_call(self, operation: str, uuid: str) -> BlixardError | None:
        self.calls[operation] += 1
        self._call_count.advance(self.calls.total())
        return self.fail(operation, uuid)

    @property
    def state(self) -> ClusterState:
        return self.node.state

    @property
    def images(self) -> ImageStore:
        return self.runtime.node_ctx.images

    def digest(self) -> str:
        return codec.digest(self.state)

    def vm(self, name: str) -> VmRecord:
        record = self.state.vm(name)
        assert record is not None, name
        return record

    def new_id(self, issued_ago_ms: int = 0) -> str:
        now = unix_ms() + self.clock_offset_ms
        return ids.new(now - issued_ago_ms, os.urandom(ids.RANDOM_BYTES))

    def _call(
        self,
        key: str,
        request: Value,
        *,
        role: Role = Role.ADMIN,
        tenants: tuple[str, ...] = (),
        request_id: str = "",
        body: AsyncIterator[bytes] | None = None,
        inputs: AsyncIterator[Value] | None = None,
        asked: str = "",
    ) -> Call:
        return Call(
            method=BY_KEY[key],
            request=request,
            principal=replace(ROLES[role], tenants=tenants),
            transport="test",
            request_id=request_id,
            body=body,
            inputs=inputs,
            entry_node=asked,
        )

    async def call(self, key: str, request: Value, **more: Any) -> Any:
        return await self.pipeline.unary(self._call(key, request, **more))

    def stream(self, key: str, request: Value, **more: Any) -> AsyncIterator[Any]:
        return self.pipeline.stream(self._call(key, request, **more))

    async def propose(self, body: c.Body, proposer: str = "n1") -> Outcome:
        """Append a command to the log as the node `proposer`."""
        command = c.Command(
            level=self.state.level, at_ms=self.state.clock_ms, proposer=proposer, body=body
        )
        outcome = await self.node.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        return outcome

    async def join(self, number: int, role: MemberRole = MemberRole.LEARNER) -> None:
        """Add another member to both the state and the Raft configuration."""
        enrolment = EnrolmentRecord(
            id=f"{number:012x}",
            secret_sha256="ab" * 32,
            role=role,
            uses_left=1,
            created_at_ms=self.state.clock_ms,
            expires_at_ms=self.state.clock_ms + 3_600_000,
        )
        member = MemberRecord(name=f"n{number}", id=number, role=role, address=f"n{number}:7002")
        for body in (
            c.CreateEnrolment(enrolment=enrolment),
            c.AdmitMember(member=member, enrolment=enrolment.id, level=c.FEATURE_LEVEL),
        ):
            outcome = await self.propose(body)
            assert outcome.code is None, outcome
        wanted = "voters" if role is MemberRole.VOTER else "learners"
        await self.log.until(lambda configuration: number in getattr(configuration, wanted))

    async def upgrade_hypervisor(self, machine: str = "pc-q35-8.0") -> None:
        """Make the node report support for a newer machine type as well."""
        record = self.state.nodes["n1"]
        assert record.offer
        offer = replace(record.offer, machines=(*record.machines, machine))
        await self.propose(c.PutNode(node=replace(record, offer=offer)))

    async def upload(self, content: bytes, **more: Any) -> r.ImageReply:
        """Upload `content` as tiny:1, unless `name` or `version` is given."""
        outer = {name: more.pop(name) for name in CALL_KEYWORDS if name in more}
        request = r.UploadVmImageRequest(**({"name": "tiny", "version": "1"} | more))
        outer.setdefault("body", iter_chunks(content))
        reply: r.ImageReply = await self.call("VmImageService/UploadVmImage", request, **outer)
        return reply

    async def apply(self, name: str = "web1", **more: Any) -> r.ApplyVmReply:
        """Call ApplyVm. Keyword arguments may be fields of the spec or of the request."""
        outer = {key: more.pop(key) for key in CALL_KEYWORDS if key in more}
        fields = set(VmSpec.__struct_fields__)
        spec = VmSpec(name=name, **{key: more.pop(key) for key in list(more) if key in fields})
        request = r.ApplyVmRequest(spec=spec, **more)
        reply: r.ApplyVmReply = await self.call("VmService/ApplyVm", request, **outer)
        return reply

    async def wait(
        self, name: str, *conditions: WaitCondition, seconds: float = 60, text: str = ""
    ) -> r.WaitVmReply:
        request = r.WaitVmRequest(
            name=name, conditions=conditions, timeout_seconds=seconds, console_text=text
        )
        reply: r.WaitVmReply = await self.call("VmService/WaitVm", request)
        return reply

    async def until(self, predicate: Callable[[], bool], seconds: float = 60) -> None:
        """Wait until `predicate` is true, checking after each state change."""
        async with asyncio.timeout(seconds):
            async for _ in self.node.consensus.watch():
                if predicate():
                    return

    async def until_backend(self, predicate: Callable[[], bool], seconds: float = 60) -> None:
        """Wait until `predicate` is true, checking at each backend call."""
        async with asyncio.timeout(seconds):
            async for _ in self._call_count.watch():
                if predicate():
                    return

    async def wait_called(self, operation: str, times: int = 1, seconds: float = 60) -> None:
        """Wait until the backend operation has been called `times` times."""
        async with asyncio.timeout(seconds):
            async for _ in self._call_count.watch():
                if self.calls[operation] >= times:
                    return


async def iter_chunks(content: bytes, size: int = 700) -> AsyncIterator[bytes]:
    for at in range(0, len(content), size):
        yield content[at : at + size]
