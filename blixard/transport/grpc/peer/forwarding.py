"""Forwards API calls, with the caller's identity, to the node that executes them."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

from blixard.model.base import Value
from blixard.services.base.call import Call
from blixard.transport import forwarding
from blixard.transport.admission import origin_of
from blixard.transport.calls import Origin
from blixard.transport.grpc.client import GrpcClient
from blixard.transport.grpc.peer.channels import Channels, TrafficClass
from blixard.transport.grpc.peer.guard import MembershipGuard

PRINCIPAL_KEY = "blixard-principal-bin"
ADDRESS_KEY = "blixard-address"


class Forwarder:
    """Forwards calls to other nodes over gRPC.

    Implements `blixard.services.routing.Peers` and
    `blixard.transport.strategy.peers.PeerTransport`.
    """

    def __init__(self, channels: Channels) -> None:
        self._channels = channels

    async def unary(self, to: int, call: Call) -> Value:
        """Forward a unary or upload call to node `to` and return the reply."""
        return await forwarding.unary(self.endpoint(to, call), call)

    async def stream(self, to: int, call: Call) -> AsyncGenerator[Value, None]:
        """Forward a streaming call to node `to` and yield its replies."""
        async with aclosing(forwarding.stream(self.endpoint(to, call), call)) as items:
            async for item in items:
                yield item

    def endpoint(self, to: int, call: Call | None) -> GrpcClient:
        """Return an endpoint that calls node `to` on behalf of the client that made `call`.

        If `call` is None, the endpoint uses this node's own identity.
        """
        connection = self._channels.connection_to(to, TrafficClass.BULK)
        metadata: tuple[tuple[str, str | bytes], ...] = self._channels.metadata
        if call is not None:
            # Send the caller's address even if it is empty. The metadata already has this node's
            # address under the same key, and the receiver uses the last value.
            metadata += ((PRINCIPAL_KEY, call.principal.encode()), (ADDRESS_KEY, call.address))
        return GrpcClient.from_channel(
            connection.channel,
            connection.target,
            caller="" if call is None else call.caller,
            metadata=metadata,
        )


def forwarded_origin(guard: MembershipGuard, context: Any) -> Origin:
    """Return the origin of a call that another node has sent.

    If the node forwards a principal (the original caller's identity), that principal is trusted. If
    no principal is forwarded, the node itself is the caller.

    :raises BlixardError: if the sending node is refused.
    """
    member = guard.identify(context)
    metadata = dict(context.invocation_metadata() or ())
    return origin_of(member, metadata.get(PRINCIPAL_KEY), metadata.get(ADDRESS_KEY, ""))
