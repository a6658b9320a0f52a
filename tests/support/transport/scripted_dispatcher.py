"""A dispatcher with scripted replies, for testing transports."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable

from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Method
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from tests.support.samples import sample

TOKEN = "blx_right"
STREAM_ITEMS = 3

Unary = Callable[[Call], Awaitable[Value]]
Stream = Callable[[Call], AsyncIterator[Value]]


class ScriptedDispatcher:
    """Implements blixard.services.base.call.Dispatcher.

    An unscripted method reads any upload body and returns a sample of its reply type, or several
    samples for a stream. `calls` records every call.
    """

    def __init__(self) -> None:
        self.calls: list[Call] = []
        self.not_ready = ""
        self._unary: dict[str, Unary] = {}
        self._stream: dict[str, Stream] = {}

    def on_unary(self, method: Method, script: Unary) -> None:
        """Answer a UNARY or UPLOAD method with `script`."""
        self._unary[method.key] = script

    def on_stream(self, method: Method, script: Stream) -> None:
        """Answer a SERVER_STREAM method with `script`."""
        self._stream[method.key] = script

    async def unary(self, call: Call) -> Value:
        self.calls.append(call)
        if script := self._unary.get(call.method.key):
            return await script(call)
        if call.body is not None:
            async for _ in call.body:
                continue
        return sample(call.method.reply)

    async def stream(self, call: Call) -> AsyncIterator[Value]:
        self.calls.append(call)
        if script := self._stream.get(call.method.key):
            items = script(call)
            try:
                async for item in items:
                    yield item
            finally:
                await items.aclose()  # type: ignore[attr-defined] # scripts are generators
            return
        for seed in range(STREAM_ITEMS):
            yield sample(call.method.reply, seed)

    def unix_principal(self, uid: int | None) -> Principal:
        return Principal(kind="unix", name=str(uid), role=Role.ADMIN)

    def authenticate(self, bearer: str, *, rate_limited: bool = True) -> Principal:
        if bearer != TOKEN:
            raise BlixardError(Code.UNAUTHENTICATED, "unknown token")
        return Principal(kind="token", name="tester", role=Role.OPERATOR)

    def authenticate_certificate(
        self, certificate: bytes, *, rate_limited: bool = True
    ) -> Principal:
        raise BlixardError(Code.UNAUTHENTICATED, "unknown certificate")

    def readiness(self) -> str:
        return self.not_ready

    async def metrics_text(self, principal: Principal) -> bytes:
        if principal.name == "nobody":
            raise BlixardError(Code.PERMISSION_DENIED, "nobody may not read metrics")
        return b"# HELP blixard_up 1 while it runs\nblixard_up 1\n"
