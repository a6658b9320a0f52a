"""Stolen, replayed and expired tickets for data channels."""

from __future__ import annotations

import asyncio
import hashlib

from blixard.daemon.images.transport import PeerImageTransport
from blixard.dataplane.channel.handshake import dial
from blixard.dataplane.channel.identity import Credentials, TlsContexts
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.dataplane.channel.tickets import TICKET_SECONDS, RefusalReason
from blixard.images.mover.ports import ChannelOffer
from blixard.images.swarm import messages as m
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.model.transfer import Carrier, Priority
from blixard.transport.grpc.peer.channels import Channels
from blixard.transport.grpc.peer.stream import GrpcPeerStreams
from tests.support.transport import quic
from tests.system.faults.dual_transport import MIB, TARGET, DualCluster, dual
from tests.system.faults.environment import require

IMAGE = hashlib.sha256(b"\x55" * MIB).hexdigest()
"""The image that TARGET has."""


@dual
async def stolen_ticket(env: DualCluster) -> str:
    """a ticket presented by a node to which it was not issued"""
    offer = await _ticket(env, "n1")
    message = await _expect_refusal(env, "n3", offer, RefusalReason.STOLEN)
    await _check_accepted(env, "n1", offer)
    return f"{message}; its owner can still use it"


@dual
async def replayed_ticket(env: DualCluster) -> str:
    """a ticket presented twice, and a ticket presented for another image"""
    offer = await _ticket(env, "n1")
    other = await _expect_refusal(env, "n1", offer, RefusalReason.OTHER_IMAGE, "0" * 64)
    await _check_accepted(env, "n1", offer)
    return f"{await _expect_refusal(env, 'n1', offer, RefusalReason.USED)}; {other}"


@dual
async def expired_ticket(env: DualCluster) -> str:
    """a ticket presented after it has expired"""
    offer = await _ticket(env, "n1")
    await asyncio.sleep(TICKET_SECONDS + 0.5)
    return await _expect_refusal(env, "n1", offer, RefusalReason.EXPIRED)


async def _ticket(env: DualCluster, bearer: str) -> ChannelOffer:
    """Request a ticket for TARGET's image, as a node's daemon does."""
    identity, target = (quic.identity(env.cluster.daemons[name]) for name in (bearer, TARGET))
    # Bypass the cluster's proxies, which admit only members.
    address = str(env.cluster.daemons[TARGET].settings["cluster.bind_address"])
    record = MemberRecord(name=TARGET, id=target.number, role=MemberRole.VOTER, address=address)
    channels = Channels(identity, incarnation=1, address="", find_address=lambda _: address)
    channels.present(quic.credentials(env.cluster.daemons["n1"], identity))
    try:
        streams = [(Carrier.GRPC, GrpcPeerStreams(channels))]
        offer = await PeerImageTransport(
            identity.cluster_id, lambda _: streams, lambda _: record
        ).request_channel(TARGET, IMAGE)
    finally:
        await channels.close()
    assert isinstance(offer, ChannelOffer)
    return offer


async def _open(
    env: DualCluster, bearer: str, offer: ChannelOffer, sha256: str = IMAGE
) -> SocketLink:
    """Present a ticket with a node's certificate."""
    daemons = env.cluster.daemons
    pem = quic.credentials(daemons["n1"], quic.identity(daemons[bearer]))
    credentials = Credentials(chain=pem.chain_pem, key=pem.key_pem, ca=pem.ca_cert_pem)
    return await asyncio.to_thread(
        lambda: dial(
            offer.host,
            offer.port,
            offer.peer,
            subject=sha256,
            ticket=offer.ticket,
            context=TlsContexts(credentials).client,
        )
    )


async def _expect_refusal(
    env: DualCluster, bearer: str, offer: ChannelOffer, reason: RefusalReason, sha256: str = IMAGE
) -> str:
    """Present a ticket that must be refused, and return the error."""
    try:
        link = await _open(env, bearer, offer, sha256)
    except LinkBrokenError as error:
        require(str(error).endswith(f": {reason.value}"), f"wanted {reason.value}: {error}")
        return str(error)
    link.close()
    require(False, f"{bearer} was admitted")
    return ""


async def _check_accepted(env: DualCluster, bearer: str, offer: ChannelOffer) -> None:
    """Check that the data channel opens and delivers the image's manifest."""
    link = await _open(env, bearer, offer)
    try:
        link.send(m.encode(m.Begin(True, Priority.PREFETCH, 0, 1)))
        frame = await asyncio.to_thread(link.receive)
        require(frame is not None and len(frame[1]) > 0, "no manifest arrived")
    finally:
        await asyncio.to_thread(link.close)


FAULTS = (stolen_ticket, replayed_ticket, expired_ticket)
