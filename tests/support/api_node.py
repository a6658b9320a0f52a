"""An in-process node for client and CLI tests, which records calls and can script replies.

Calls run on the real pipeline unless a test scripts the method. Script a reply only for what one
node cannot produce on demand: a stall, a transient error, another node's data or exact times.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

from msgspec.structs import replace
from structlog.testing import capture_logs

from blixard.hypervisor.host.layout import Layout
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.image import Image
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import DesiredState, Vm, WaitCondition
from blixard.schema.methods import METHODS, Kind
from blixard.security import tokens
from blixard.services.base.call import Call
from blixard.services.views import records as views
from tests.support.clusters.in_process_node import InProcessNode

BOOT_LOG = b"fake guest web1 booted\nuser-data of 0 bytes present, not executed\n"
"""The console output of the fake hypervisor for a VM named web1."""
STALL = object()
"""A scripted item that blocks until the call is cancelled."""

_BY_NAME = {method.name: method for method in METHODS}


class ApiNode:
    """A `Dispatcher` in front of the node ``n1``. Methods are named without their service.

    - `calls`: every call that arrived through a transport. Setup methods do not add to it.
    - `scripted`: errors; each call raises the next error, until none is left.
    - `held`: set when a call reaches `STALL`.
    - `cancelled`: set when a stream is closed or a stalled call is cancelled.
    """

    def __init__(self, node: InProcessNode) -> None:
        self.node = node
        self.calls: list[Call] = []
        self.scripted: list[BlixardError] = []
        self.held = asyncio.Event()
        self.cancelled = asyncio.Event()
        self._overrides: dict[str, Callable[[Call], Any]] = {}
        self._edits: dict[str, Callable[[Any], Value]] = {}
        self.unix_principal = node.pipeline.unix_principal
        self.authenticate = node.pipeline.authenticate
        self.readiness = node.pipeline.readiness
        self.metrics_text = node.pipeline.metrics_text

    async def unary(self, call: Call) -> Value:
        self._receive(call)
        reply = await self._overrides.get(call.method.name, self.node.pipeline.unary)(call)
        return self._edited(call, reply)

    async def stream(self, call: Call) -> AsyncIterator[Value]:
        self._receive(call)
        items = self._overrides.get(call.method.name, self.node.pipeline.stream)(call)
        try:
            async with aclosing(items):
                async for item in items:
                    yield self._edited(call, item)
        finally:
            self.cancelled.set()

    def _receive(self, call: Call) -> None:
        self.calls.append(call)
        if self.scripted:
            raise self.scripted.pop(0)

    def _edited(self, call: Call, reply: Value) -> Value:
        edit = self._edits.get(call.method.name)
        return reply if edit is None else edit(reply)

    def override(self, method: str, handler: Callable[[Call], Any]) -> None:
        """Run a method with `handler`: a coroutine function, or an async generator for a stream."""
        self._overrides[_BY_NAME[method].name] = handler

    def answer(self, method: str, *items: object) -> None:
        """Answer each call with a reply or a stream's items. An item may be an error or `STALL`."""

        async def unary(call: Call) -> Value:
            (item,) = items
            return await self._play(item)

        async def stream(call: Call) -> AsyncGenerator[Value, None]:
            for item in items:
                yield await self._play(item)

        streams = _BY_NAME[method].kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL}
        self.override(method, stream if streams else unary)

    async def _play(self, item: object) -> Value:
        if isinstance(item, BlixardError):
            raise item
        if item is STALL:
            self.held.set()
            try:
                await asyncio.Event().wait()
            finally:
                self.cancelled.set()
        assert isinstance(item, Value)
        return item

    def restore(self, method: str) -> None:
        """Run a scripted method on the node again."""
        del self._overrides[method]

    def edit(self, method: str, change: Callable[[Any], Value]) -> None:
        """Pass each reply of a method through `change`."""
        self._edits[_BY_NAME[method].name] = change

    def names(self) -> list[str]:
        """Return the names of the methods called, in order."""
        return [call.method.name for call in self.calls]

    def request(self, method: str) -> Any:
        """Return the request of the latest call of a method."""
        return [call.request for call in self.calls if call.method.name == method][-1]

    @property
    def vms(self) -> Mapping[str, Vm]:
        state = self.node.state
        return {vm.name: views.vm(vm, state) for vm in state.vms.values()}

    @property
    def images(self) -> Mapping[tuple[str, str], Image]:
        state = self.node.state
        records = state.images.values()
        return {(image.name, image.version): views.image(image, state) for image in records}

    async def add_image(self, name: str, version: str = "1", content: bytes = b"") -> Image:
        """Upload an image. The default content is 4 KiB that no other image has."""
        content = content or f"{name}:{version}".encode().ljust(4096)
        reply = await self.node.upload(content, name=name, version=version, body=_once(content))
        assert reply.image is not None
        return reply.image

    async def add_vm(self, name: str, *, running: bool = True, **spec: Any) -> None:
        """Create a VM from the first image, and wait until it is running or stopped."""
        if not self.images:
            await self.add_image("tiny")
        state = DesiredState.STARTED if running else DesiredState.STOPPED
        spec = {"image": ":".join(next(iter(self.images))), "memory_mib": 128, **spec}
        await self.node.apply(name, state=state, **spec)
        await self.node.wait(name, WaitCondition.RUNNING if running else WaitCondition.STOPPED)

    async def add_node(self, number: int, role: MemberRole = MemberRole.LEARNER) -> None:
        """Commit the commands that add the node ``n<number>``. No daemon runs for that node."""
        await self.node.join(number, role)
        record = replace(self.node.state.nodes["n1"], name=f"n{number}")
        outcome = await self.node.propose(c.PutNode(node=record), record.name)
        assert outcome.code is None, outcome

    async def add_token(self, name: str = "ci") -> str:
        """Create an operator's token, and return its text."""
        text, hashed = tokens.mint(os.urandom)
        request = r.CreateTokenRequest(
            id=hashed.id, secret_sha256=hashed.secret_sha256, name=name, role=Role.OPERATOR
        )
        await self.node.call("TokenService/CreateToken", request)
        return text

    def console_log(self, name: str) -> Path:
        return Layout(self.node.root).vm(self.node.vm(name).uuid).console_log


async def _once(content: bytes) -> AsyncIterator[bytes]:
    yield content


@asynccontextmanager
async def api_node(root: Path, labels: Mapping[str, str] | None = None) -> AsyncIterator[ApiNode]:
    """Run a node. Its log is discarded, because it would mix with a command's output."""
    node = InProcessNode(root)
    if labels:
        node.settings = replace(node.settings, node=replace(node.settings.node, labels=labels))
    with capture_logs():
        await node.start()
        try:
            yield ApiNode(node)
        finally:
            await node.stop()
