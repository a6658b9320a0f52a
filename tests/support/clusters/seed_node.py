"""An in-process single-node cluster with real listeners, which other hosts can join."""

from __future__ import annotations

import secrets
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from blixard.config import settings as s
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.node import Node
from blixard.daemon.runtime import NodeRuntime
from blixard.daemon.wiring import Daemon
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import EnrolmentRecord, MemberRole
from blixard.security import enrolment
from blixard.state.cluster import ClusterState

ANY_PORT = "127.0.0.1:0"


def free_address() -> str:
    """Return a loopback address that is currently unused."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def node_settings(root: Path, name: str, **cluster: object) -> s.Settings:
    """Return settings for a node whose files are under the existing directory `root`."""
    return s.Settings(
        node=s.Node(name=name, data_dir=str(root / "data"), run_dir=str(root)),
        p2p=s.P2p(image_cache_dir=str(root / "data" / "images")),
        transport=s.Transport(
            grpc=s.Grpc(bind_address=ANY_PORT, unix_socket=str(root / "grpc.sock")),
            http=s.Http(bind_address=ANY_PORT, unix_socket=str(root / "api.sock")),
        ),
        vm=s.Vm(backend="fake"),
        cluster=s.Cluster(**{"bind_address": ANY_PORT, **cluster}),  # type: ignore[arg-type]
    )


class SeedNode:
    """The first member of a cluster.

    `cluster` sets that section; `settings` replaces all settings.
    """

    def __init__(
        self, root: Path, *, settings: s.Settings | None = None, **cluster: object
    ) -> None:
        self.daemon = Daemon(settings or node_settings(root, "founder", **cluster))
        self.node: Node = self.daemon._node
        self.ca_sha256 = ""

    async def start(self) -> None:
        await self.daemon.start()
        self.ca_sha256 = self.runtime.node_ctx.ca_sha256
        async for _ in self.node.consensus.watch():
            if self.state.members:  # the membership loop has admitted the node
                return

    @property
    def runtime(self) -> NodeRuntime:
        assert self.daemon.runtime is not None
        return self.daemon.runtime

    @property
    def state(self) -> ClusterState:
        return self.node.state

    def address(self, wire: str = "grpc") -> str:
        return self.daemon.addresses[wire]

    async def commit(self, body: c.Body) -> None:
        outcome = await self.node.propose(body)
        assert outcome.code is None, outcome

    async def token(
        self, *, uses: int = 1, role: MemberRole = MemberRole.VOTER, valid_ms: int = 3_600_000
    ) -> str:
        """Create an enrolment token."""
        text, kept = enrolment.mint(secrets.token_bytes, self.ca_sha256)
        record = EnrolmentRecord(
            id=kept.id,
            secret_sha256=kept.secret_sha256,
            role=role,
            uses_left=uses,
            created_at_ms=unix_ms(),
            expires_at_ms=unix_ms() + valid_ms,
        )
        await self.commit(c.CreateEnrolment(enrolment=record))
        return text


@asynccontextmanager
async def seed_node(root: Path, **cluster: object) -> AsyncIterator[SeedNode]:
    """Run a Founder for the duration of the block."""
    made = SeedNode(root, **cluster)
    await made.start()
    try:
        yield made
    finally:
        await made.daemon.stop()
