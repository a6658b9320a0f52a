"""Tickets for lanes in the wrong hands, or at the wrong time."""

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
from blixard.model.member import MemberRecord, MemberRole
from blixard.model.transfer import Carrier, Priority
from blixard.transport.grpc.peer.channels import Channels
from blixard.transport.grpc.peer.stream import GrpcPeerStreams
from tests.support.transport import quic
from tests.system.faults.dual_transport import MIB, TARGET, Dual, dual
from tests.system.faults.environment import require

IMAGE = hashlib.sha256(b"\x55" * MIB).hexdigest()
"""What TARGET has."""


@dual
async def stolen_ticket(here: Dual) -> str:
    """a ticket that another member shows than the one it was issued to"""
    offer = await _ticket(here, "n1")
    said = await _refused(here, "n3", offer, RefusalReason.STOLEN)
    await _works(here, "n1", offer)
    return f"{said}; whose it is can still use it"


@dual
async def replayed_ticket(here: Dual) -> str:
    """a ticket that is shown again, and one that is shown for another image"""
    offer = await _ticket(here, "n1")
    other = await _refused(here, "n1", offer, RefusalReason.OTHER_IMAGE, "0" * 64)
    await _works(here, "n1", offer)
    return f"{await _refused(here, 'n1', offer, RefusalReason.USED)}; {other}"


@dual
async def expired_ticket(here: Dual) -> str:
    """a ticket that is shown too late"""
    offer = await _ticket(here, "n1")
    await asyncio.sleep(TICKET_SECONDS + 0.5)
    return await _refused(here, "n1", offer, RefusalReason.EXPIRED)


async def _ticket(here: Dual, bearer: str) -> ChannelOffer:
    """A ticket of TARGET's for its image, as the daemon of a member gets one."""
    me, there = (quic.identity(here.cluster.daemons[name]) for name in (bearer, TARGET))
    # Past the cluster's proxies, which let in members alone.
    address = str(here.cluster.daemons[TARGET].settings["cluster.bind_address"])
    record = MemberRecord(name=TARGET, id=there.number, role=MemberRole.VOTER, address=address)
    channels = Channels(me, incarnation=1, address="", find_address=lambda _: address)
    channels.present(quic.credentials(here.cluster.daemons["n1"], me))
    try:
        lines = [(Carrier.GRPC, GrpcPeerStreams(channels))]
        offer = await PeerImageTransport(me.cluster_id, lines, lambda _: record).request_channel(
            TARGET, IMAGE
        )
    finally:
        await channels.close()
    assert offer is not None
    return offer


async def _open(here: Dual, bearer: str, offer: ChannelOffer, sha256: str = IMAGE) -> SocketLink:
    """Show a ticket with a member's certificate."""
    daemons = here.cluster.daemons
    held = quic.credentials(daemons["n1"], quic.identity(daemons[bearer]))
    own = Credentials(chain=held.chain_pem, key=held.key_pem, ca=held.ca_cert_pem)
    return await asyncio.to_thread(
        lambda: dial(
            offer.host,
            offer.port,
            offer.peer,
            subject=sha256,
            ticket=offer.ticket,
            context=TlsContexts(own).client,
        )
    )


async def _refused(
    here: Dual, bearer: str, offer: ChannelOffer, why: RefusalReason, sha256: str = IMAGE
) -> str:
    """What a member is answered that is to be refused."""
    try:
        link = await _open(here, bearer, offer, sha256)
    except LinkBrokenError as error:
        require(str(error).endswith(f": {why.value}"), f"wanted {why.value}: {error}")
        return str(error)
    link.close()
    require(False, f"{bearer} was let in")
    return ""


async def _works(here: Dual, bearer: str, offer: ChannelOffer) -> None:
    """The lane opens, and the image's manifest comes."""
    link = await _open(here, bearer, offer)
    try:
        link.send(m.encode(m.Begin(True, Priority.PREFETCH, 0, 1)))
        frame = await asyncio.to_thread(link.receive_snapshot)
        require(frame is not None and len(frame[1]) > 0, "no manifest came")
    finally:
        await asyncio.to_thread(link.close)


FAULTS = (stolen_ticket, replayed_ticket, expired_ticket)
