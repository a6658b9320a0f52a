"""Forwards calls to other nodes, each over the transport that the strategy selects."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from dataclasses import replace
from typing import Protocol

from blixard.model.base import Value
from blixard.model.transport import TransportKind, TransportLink
from blixard.observability.metrics import TransportMetrics
from blixard.services.base.call import Call
from blixard.transport import forwarding
from blixard.transport.endpoint import Endpoint
from blixard.transport.strategy.addresses import AddressSelector, NodeAddress
from blixard.transport.strategy.endpoint import FallbackEndpoint
from blixard.transport.strategy.link import ProbeTimeouts
from blixard.transport.strategy.links import NodeLinks
from blixard.transport.strategy.rules import Rules


class PeerTransport(Protocol):
    """One transport to the other nodes, addressed by node number."""

    def endpoint(self, to: int, call: Call | None) -> Endpoint:
        """Return an endpoint that calls node `to` on behalf of the client that made `call`.

        If `call` is None, the endpoint uses this node's own identity.

        An endpoint is created per call and is not closed afterwards.

        :raises BlixardError: UNAVAILABLE if the node's address is not known.
        """
        ...


class RelayedTransport(PeerTransport, Protocol):
    """QUIC with relay support. Replaces plain QUIC if this node or the remote node has a relay.

    A relay is a server that forwards packets between nodes behind NAT.
    """

    def is_relayed(self, member: int) -> bool:
        """Return whether this node or the given node has a relay."""
        ...


class PeerRouter:
    """Implements `blixard.services.routing.Peers`.

    :param transports: the transports that are enabled on this node.
    :param name_of: returns a node's name for its number.
    :param selector: selects among the addresses of a node.
    """

    def __init__(
        self,
        rules: Rules,
        transports: Mapping[TransportKind, PeerTransport],
        *,
        name_of: Callable[[int], str],
        metrics: TransportMetrics,
        timeouts: ProbeTimeouts | None = None,
        relayed: RelayedTransport | None = None,
        selector: AddressSelector | None = None,
    ) -> None:
        self._selector = selector
        self._relayed = relayed
        self.rules = rules
        self._transports = transports
        self._name_of = name_of
        self._metrics = metrics
        self._timeouts = timeouts or ProbeTimeouts()
        self._links: dict[int, NodeLinks] = {}

    async def unary(self, to: int, call: Call) -> Value:
        """Forward a unary or upload call to node `to` and return the reply."""
        return await forwarding.unary(self._endpoint(to, call), call)

    async def stream(self, to: int, call: Call) -> AsyncGenerator[Value, None]:
        """Forward a streaming call to node `to` and yield its replies."""
        async with aclosing(forwarding.stream(self._endpoint(to, call), call)) as items:
            async for item in items:
                yield item

    def links(self) -> tuple[TransportLink, ...]:
        """Return the status of each transport to each node that has been called."""
        return tuple(
            link
            for number in sorted(self._links, key=self._name_of)
            for link in self._link_statuses(number)
        )

    async def forget(self, member: int) -> None:
        """Discard the state of a removed node."""
        if (links := self._links.pop(member, None)) is not None:
            await links.close()

    async def close(self) -> None:
        """Cancel the probes. The transports are closed by their owner."""
        for member in tuple(self._links):
            await self.forget(member)

    def links_to(self, member: int) -> NodeLinks:
        """Return the health state of the transports to a node."""
        if (links := self._links.get(member)) is None:
            links = self._links[member] = NodeLinks(
                self._name_of(member),
                self.rules,
                {kind: self._probe_endpoint(kind, member) for kind in self._transports},
                metrics=self._metrics,
                timeouts=self._timeouts,
                address=NodeAddress(self._selector, member),
            )
        if (relayed := self._is_relayed(member)) != links.rules.relayed:
            links.rules = replace(self.rules, relayed=relayed)
            links.add(TransportKind.IROH, self._probe_endpoint(TransportKind.IROH, member))
        return links

    def _is_relayed(self, member: int) -> bool:
        return self._relayed is not None and self._relayed.is_relayed(member)

    def _transport(self, kind: TransportKind, to: int) -> PeerTransport:
        if self._relayed is None or kind is TransportKind.GRPC:
            return self._transports[kind]
        return self._relayed if self._is_relayed(to) else self._transports.get(kind, self._relayed)

    def _endpoint(self, to: int, call: Call) -> FallbackEndpoint:
        return FallbackEndpoint(
            self.links_to(to), lambda kind: self._transport(kind, to).endpoint(to, call)
        )

    def _probe_endpoint(self, kind: TransportKind, to: int) -> Callable[[], Endpoint]:
        return lambda: self._transport(kind, to).endpoint(to, None)

    def _link_statuses(self, member: int) -> tuple[TransportLink, ...]:
        return tuple(link.status(self._name_of(member)) for link in self._links[member])
