"""Records the requests of each step, and passes their errors to the checks."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, contextmanager
from typing import Any

import msgspec

from blixard.model.base import Value
from blixard.model.errors import BlixardError
from blixard.schema.methods import Effect, Kind, Method
from tests.support.simulation.network import not_sent
from tests.support.simulation.peers import ClientConnection
from tests.system.sim.cluster.actor import current_actor


class RecordingConnection(ClientConnection):
    """The connection of a client in a `World`."""

    async def unary(self, method: Method, request: Value, **options: Any) -> Value:
        with self._recording(method, request):
            return await super().unary(method, request, **options)

    async def stream(
        self, method: Method, request: Value, **options: Any
    ) -> AsyncGenerator[Value, None]:
        with self._recording(method, request):
            async with aclosing(super().stream(method, request, **options)) as items:
                async for item in items:
                    try:
                        yield item
                    except GeneratorExit:  # The client has the reply that it was waiting for.
                        return

    @contextmanager
    def _recording(self, method: Method, request: Value) -> Iterator[None]:
        world, actor = self._host.cluster, current_actor.get()
        if self._host in world.standalone and method.name != "EnterCluster":
            raise not_sent(self._host.name)
        if actor and world.recovering and actor not in world.recovering:
            raise not_sent(self._host.name)
        is_recorded = actor is not None and method.effect is not Effect.READ
        if is_recorded:
            actor.events.append(f"{method.name}{describe(request)}")
            world.trace(actor.planned, actor.events[-1])
        try:
            yield
        except BlixardError as error:
            if is_recorded:
                actor.refusal = error
                actor.events.append(f"refused: {error.message}")
                world.trace(actor.planned, actor.events[-1])
                if method.name in actor.kind.rpcs and _is_worth_repeating(method, error):
                    world.refused_with_advice[:] = [(method, request)]
            for check in world.checks:
                check.on_error(method, error)
            raise
        if is_recorded and method.name in actor.kind.rpcs:
            actor.is_accepted = True
            world.accepted_rpcs[method.name] += 1


def _is_worth_repeating(method: Method, error: BlixardError) -> bool:
    """Other permissions cover changes that a step must undo, and claims that a host is off."""
    is_repeatable = method.kind is Kind.UNARY and method.permission == "vm.write"
    return is_repeatable and "'blixard " in error.message


def describe(value: object) -> str:
    """Return a short text for a request or a command, without the fields that have defaults."""
    if isinstance(value, tuple):
        return ",".join(map(describe, value))
    if not isinstance(value, msgspec.Struct):
        return str(value)
    names = value.__struct_fields__
    defaults = dict(zip(reversed(names), reversed(value.__struct_defaults__), strict=False))
    fields = zip(names, msgspec.structs.astuple(value), strict=True)
    return f"({' '.join(f'{n}={describe(v)}' for n, v in fields if v and v != defaults.get(n))})"
