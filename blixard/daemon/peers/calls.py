"""Makes this node's calls to other members over the configured transports.

A relay is a server that forwards packets between nodes behind NAT.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from blixard.config.settings import Transport
from blixard.daemon.peers.relay import RelayTransport
from blixard.model.requests import TransportStatusReply
from blixard.model.transfer import Carrier
from blixard.model.transport import (
    RaftTransport,
    ServiceGroup,
    TransportKind,
    TransportMode,
    TransportUse,
)
from blixard.observability.metrics import TransportMetrics
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.transport.grpc.peer import PeerNetwork
from blixard.transport.peer_streams import IMAGE, PeerStreams
from blixard.transport.strategy.peers import PeerRouter, PeerTransport
from blixard.transport.strategy.raft import RaftStreams
from blixard.transport.strategy.relayed import StreamsByMember
from blixard.transport.strategy.rules import Rules, transports_for

if TYPE_CHECKING:
    from blixard.transport.quic.members import QuicPeers


class PeerCalls:
    """This node's outgoing calls to other members.

    `peers` forwards API calls for `blixard.services.routing.Router`. `streams` carries Raft
    messages.

    :param grpc: the gRPC peer transport, present in every mode because Raft needs it to start.
    :param relay: the QUIC transport that is used if this node or the other member has a relay.
    :param address: this node's peer address, ``HOST:PORT``.
    :param name_of: maps a member ID to the member's name.
    """

    def __init__(
        self,
        settings: Transport,
        identity: NodeIdentity,
        credentials: NodeCredentials,
        *,
        grpc: PeerNetwork,
        relay: RelayTransport,
        incarnation: int,
        address: str,
        name_of: Callable[[int], str],
        metrics: TransportMetrics,
    ) -> None:
        self._identity = identity
        self._metrics = metrics
        self._addresses = grpc.addresses
        self._name_of = name_of
        self._quic: QuicPeers | None = None
        self._relay = relay
        self._grpc_streams = grpc.streams
        rules = transport_rules(settings)
        transports: dict[TransportKind, PeerTransport] = {TransportKind.GRPC: grpc.forwarder}
        if settings.serves_quic:
            from blixard.transport.quic.members import QuicPeers  # noqa: PLC0415 - slow import

            self._quic = transports[TransportKind.IROH] = QuicPeers(
                identity,
                credentials,
                incarnation=incarnation,
                address=address,
                find_address=grpc.selector.use,
            )
            grpc.selector.on_switch.append(self._quic.on_switch)
        self.peers = PeerRouter(
            rules,
            transports,
            name_of=name_of,
            metrics=metrics,
            relayed=relay,
            selector=grpc.selector,
        )
        streams_by_kind: dict[TransportKind, PeerStreams] = {
            TransportKind.GRPC: grpc.streams,
            TransportKind.IROH: StreamsByMember(relay.is_relayed, relay, self._quic or relay),
        }
        self._raft = RaftStreams(rules, streams_by_kind, self.peers.links_to)
        self._raft_uses_quic = (
            self._quic is not None and rules.raft_transport is not RaftTransport.ALWAYS_GRPC
        )
        self.streams: PeerStreams = (
            self._raft
            if self._raft_uses_quic
            else StreamsByMember(relay.is_relayed, self._raft, grpc.streams)
        )

    async def run_probes(self) -> None:
        """Probe the transports until cancelled. The results decide which transport Raft uses."""
        if not self._raft_uses_quic:
            await self._relay.started.wait()
        await self._raft.measure()

    def status(self) -> TransportStatusReply:
        """Return the transport settings, link health and usage."""
        rules = self.peers.rules
        return TransportStatusReply(
            name=self._identity.name,
            mode=rules.mode,
            prefer_iroh_for=tuple(sorted(rules.prefer_iroh_for)),
            raft_transport=rules.raft_transport,
            fallback_to_grpc=rules.fallback_to_grpc,
            links=self.peers.links(),
            uses=transport_usage(self._metrics.samples()),
            peer_id=self._relay.peer_id,
            relays=self._relay.relay_status(),
            paths=self._relay.path_status(),
            standby_addresses_in_use={
                self._name_of(member): address
                for member, address in self._addresses.standby_addresses_in_use().items()
            },
        )

    def image_streams(self) -> tuple[tuple[Carrier, PeerStreams], ...]:
        """Return the transports that can carry an image, in order of preference.

        These transports are used if the nodes' image transfer processes cannot connect directly.
        """
        streams_by_kind: dict[TransportKind, tuple[Carrier, PeerStreams]] = {
            TransportKind.GRPC: (Carrier.GRPC, self._grpc_streams)
        }
        if self._quic is not None:
            streams_by_kind[TransportKind.IROH] = Carrier.QUIC, self._quic
        preferred = transports_for(self.peers.rules, ServiceGroup.VM_IMAGES, streams_by_kind)
        return tuple(streams_by_kind[kind] for kind in preferred)

    def image_streams_to(self, member: int) -> tuple[tuple[Carrier, PeerStreams], ...]:
        """Return the transports that can carry an image to one member, in order of preference.

        If this node or the member has a relay, `RelayTransport` replaces the plain QUIC transport.
        """
        if not self._relay.is_relayed(member):
            return self.image_streams()
        streams_by_kind: dict[TransportKind, tuple[Carrier, PeerStreams]] = {
            TransportKind.GRPC: (Carrier.GRPC, self._grpc_streams),
            TransportKind.IROH: (Carrier.QUIC, self._relay),
        }
        if member in self._relay.tcp_unreachable:
            return (streams_by_kind[TransportKind.IROH],)
        links = self.peers.links_to(member)
        preferred = links.healthy_first(links.preferred(ServiceGroup.VM_IMAGES), IMAGE)
        return tuple(streams_by_kind[kind] for kind in preferred)

    def update_credentials(self, credentials: NodeCredentials) -> None:
        """Authenticate with this certificate from now on."""
        if self._quic is not None:
            self._quic.present(credentials)

    def set_address(self, address: str) -> None:
        """Advertise a new peer address for this node."""
        if self._quic is not None:
            self._quic.advertise(address)

    async def disconnect_member(self, member: int) -> None:
        """End this node's calls to a member that was removed."""
        self._raft.forget(member)
        await self.peers.forget(member)
        if self._quic is not None:
            self._quic.forget(member)

    async def close(self) -> None:
        """End all calls except those over gRPC. The gRPC transport is closed by its owner."""
        await self.peers.close()
        if self._quic is not None:
            await self._quic.close()


def transport_rules(settings: Transport) -> Rules:
    """Return the configured transport selection rules."""
    strategy = settings.strategy
    return Rules(
        mode=TransportMode(settings.mode),
        prefer_iroh_for=frozenset(map(ServiceGroup, strategy.prefer_iroh_for)),
        raft_transport=RaftTransport(strategy.raft_transport),
        fallback_to_grpc=strategy.fallback_to_grpc,
    )


def transport_usage(
    samples: Mapping[tuple[str, str], Mapping[str, float]],
) -> tuple[TransportUse, ...]:
    """Return the usage of each transport, computed from the metrics."""
    usage = []
    for (transport, group), values in sorted(samples.items()):
        timed_calls = values.get("answer_seconds_count", 0.0)
        seconds = values.get("answer_seconds_sum", 0.0)
        usage.append(
            TransportUse(
                transport=TransportKind(transport),
                group=ServiceGroup(group),
                calls=int(values.get("calls_total", 0)),
                fallbacks=int(values.get("fallbacks_total", 0)),
                errors=int(values.get("errors_total", 0)),
                answer_us=round(seconds / timed_calls * 1e6) if timed_calls else 0,
            )
        )
    return tuple(usage)
