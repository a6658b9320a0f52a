"""Groups the transports to one other node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping

from blixard.model.transport import ServiceGroup, TransportKind
from blixard.observability.metrics import TransportMetrics
from blixard.transport.endpoint import Endpoint
from blixard.transport.strategy.addresses import NodeAddress
from blixard.transport.strategy.link import Link, ProbeTimeouts
from blixard.transport.strategy.rules import Rules, TransportOrder, healthy_first, transports_for


class NodeLinks:
    """The health of each transport to one node, kept across calls.

    :param node: the other node's name for logs.
    :param probe_endpoints: for each transport, a function that returns the endpoint on which probes
        (health check calls) are sent.
    :param address: selects among the node's addresses. By default, the node has one address.
    """

    def __init__(
        self,
        node: str,
        rules: Rules,
        probe_endpoints: Mapping[TransportKind, Callable[[], Endpoint]],
        *,
        metrics: TransportMetrics,
        timeouts: ProbeTimeouts | None = None,
        address: NodeAddress | None = None,
    ) -> None:
        self.address = address or NodeAddress()
        self.node = node
        self.metrics = metrics
        self.rules = rules
        self.tcp_unreachable = False
        """Whether the node is known to answer only over QUIC."""
        self._timeouts = timeouts or ProbeTimeouts()
        self._links: dict[TransportKind, Link] = {}
        for kind, endpoint in probe_endpoints.items():
            self.add(kind, endpoint)

    def add(self, kind: TransportKind, probe_endpoint: Callable[[], Endpoint]) -> None:
        """Start tracking a transport, unless it is tracked already."""
        if kind not in self._links:
            self._links[kind] = Link(
                self.node,
                kind,
                probe_endpoint,
                timeouts=self._timeouts,
                on_change=self.metrics.connection_callback(kind.value),
            )

    def __getitem__(self, kind: TransportKind) -> Link:
        return self._links[kind]

    def __iter__(self) -> Iterator[Link]:
        return iter(self._links.values())

    def preferred(self, group: ServiceGroup) -> TransportOrder:
        """Return the transports in the configured order of preference."""
        return transports_for(self.rules, group, self._links)

    def healthy_first(self, preferred: TransportOrder, service: str) -> TransportOrder:
        """Return `preferred` with working transports first, and start any probes that are due."""
        if len(preferred) > 1:  # with a single transport, the call itself is the probe
            for kind in preferred:
                self._links[kind].probe_if_due()
        return healthy_first(
            preferred, {kind: self._links[kind].state(service) for kind in preferred}
        )

    def count_selection(
        self, kind: TransportKind, preferred: TransportOrder, group: ServiceGroup
    ) -> None:
        """Count the selection of a transport in the metrics."""
        self.metrics.calls.labels(kind.value, group.value).inc()
        if kind is not preferred[0]:
            self.metrics.fallbacks.labels(kind.value, group.value).inc()

    async def close(self) -> None:
        """Cancel the probes."""
        await asyncio.gather(*(link.close() for link in self))
