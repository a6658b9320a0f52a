"""Learns a cluster's other endpoints by asking one member."""

from __future__ import annotations

from blixard.client.grammar import Address
from blixard.model import requests as r
from blixard.schema.methods import method
from blixard.transport.endpoint import Endpoint

ANSWER_SECONDS = 10.0
_LIST_MEMBERS = method("MemberService", "ListMembers")


async def ask_members(address: Address, wire: Endpoint) -> tuple[Address, ...]:
    """Return the members' endpoints, assuming that all use the same port as `address`.

    :param address: the endpoint that `wire` is connected to: a TLS listener, or an SSH host.
    :raises BlixardError: if the call fails.
    """
    reply = await wire.unary(_LIST_MEMBERS, r.ListMembersRequest(), timeout=ANSWER_SECONDS)
    assert isinstance(reply, r.ListMembersReply)
    # Skip witnesses (members that only vote), because a witness refuses the calls that need local
    # storage, such as an upload.
    nodes = [member for member in reply.members if not member.witness]
    hosts = [member.address.rpartition(":")[0].strip("[]") for member in nodes]
    return tuple(address._replace(host=host) for host in hosts if host)
