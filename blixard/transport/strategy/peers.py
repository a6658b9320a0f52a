"""Forwards calls to other nodes, each over the transport that the strategy selects."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from typing import Protocol

from blixard.model.base import Value
from blixard.model.transport import TransportKind, TransportLink
from blixard.observability.metrics import TransportMetrics
from blixard.services.base.call import Call
from blixard.transport import carrying
from blixard.transport.endpoint import Endpoint
from blixard.transport.strategy.endpoint import ChoosingEndpoint
from blixard.transport.strategy.link import Patience
from blixard.transport.strategy.links import Links
from blixard.transport.strategy.rules import Rules


class Wire(Protocol):
    """One transport to the other nodes, addressed by node number."""

    def endpoint(self, to: int, call: Call | None) -> Endpoint:
        """Return an endpoint that acts for the principal of `call`, or for this node if None.

        An endpoint is created per call and is not closed afterwards.

        :raises BlixardError: UNAVAILABLE if the node's address is not known.
        """
        ...


class StrategicPeers:
    """Implements `blixard.services.routing.Peers`.

    :param wires: the transports that are enabled on this node.
    :param name: returns a node's name for its number.
    """

    def __init__(
        self,
        rules: Rules,
        wires: Mapping[TransportKind, Wire],
        *,
        name: Callable[[int], str],
        metrics: TransportMetrics,
        patience: Patience | None = None,
    ) -> None:
        self.rules = rules
        self._wires = wires
        self._name = name
        self._metrics = metrics
        self._patience = patience or Patience()
        self._links: dict[int, Links] = {}

    async def unary(self, to: int, call: Call) -> Value:
        """As Peers.unary."""
        return await carrying.unary(self._endpoint(to, call), call)

    async def stream(self, to: int, call: Call) -> AsyncGenerator[Value, None]:
        """As Peers.stream."""
        async with aclosing(carrying.stream(self._endpoint(to, call), call)) as items:
            async for item in items:
                yield item

    def links(self) -> tuple[TransportLink, ...]:
        """Return the status of each transport to each node that has been called."""
        return tuple(
            link for number in sorted(self._links, key=self._name) for link in self._seen(number)
        )

    async def forget(self, member: int) -> None:
        """Discard the state of a removed node."""
        if (links := self._links.pop(member, None)) is not None:
            await links.close()

    async def close(self) -> None:
        """Cancel the probes. The transports are closed by their owner."""
        for member in tuple(self._links):
            await self.forget(member)

    def to(self, member: int) -> Links:
        """Return the health state of the transports to a node."""
        if (links := self._links.get(member)) is None:
            links = self._links[member] = Links(
                self._name(member),
                self.rules,
                {kind: self._own(wire, member) for kind, wire in self._wires.items()},
                metrics=self._metrics,
                patience=self._patience,
            )
        return links

    def _endpoint(self, to: int, call: Call) -> ChoosingEndpoint:
        return ChoosingEndpoint(self.to(to), lambda kind: self._wires[kind].endpoint(to, call))

    def _own(self, wire: Wire, to: int) -> Callable[[], Endpoint]:
        return lambda: wire.endpoint(to, None)

    def _seen(self, number: int) -> tuple[TransportLink, ...]:
        return tuple(link.seen(self._name(number)) for link in self._links[number])
