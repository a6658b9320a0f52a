"""Provides identities, credentials and addresses for data channels.

A data channel is a TLS connection between two nodes for bulk data, such as an image or a migration.
Helper processes of the daemon run these channels.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable

from blixard.config.formats import is_unspecified, parse_bind_address
from blixard.dataplane.channel.identity import Credentials, Peer
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRecord
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials

FindAddress = Callable[[MemberRecord], Awaitable[str]]
"""Returns the cluster address, ``HOST:PORT``, at which to connect to a member."""


async def preferred_address(member: MemberRecord) -> str:
    """Implement `FindAddress` without regard to standby addresses."""
    return member.address


def peer_identity(cluster_id: str, member: MemberRecord) -> Peer:
    """Return the identity expected at the other end of a data channel."""
    identity = NodeIdentity(cluster_id=cluster_id, name=member.name, number=member.id)
    return Peer(name=identity.name, uri=identity.uri, host=identity.host)


def channel_credentials(credentials: NodeCredentials) -> Credentials:
    """Return this node's credentials for data channels."""
    return Credentials(
        chain=credentials.chain_pem, key=credentials.key_pem, ca=credentials.ca_cert_pem
    )


def listen(address: str) -> socket.socket:
    """Listen for data channels.

    :raises OSError: if the address cannot be bound.
    """
    host, port = parse_bind_address(address)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server(
        (host, port), family=family, backlog=128, dualstack_ipv6=host == "::"
    )


def advertised_host(address: str) -> str:
    """Return the host that other nodes should connect to, given a listener's bind address.

    For a wildcard address the result is ''. Other nodes then use this node's address in the members
    table.
    """
    host, _ = parse_bind_address(address)
    return "" if is_unspecified(host) else host


async def resolve_host(advertised: str, member: MemberRecord, find_address: FindAddress) -> str:
    """Resolve a member's advertised host to an IP address.

    The daemon resolves the name, because its helper processes do not use DNS.

    :param advertised: the host that the member advertised, or '' to use its cluster address.
    :raises BlixardError: UNAVAILABLE if the host cannot be resolved.
    """
    host = advertised or (await find_address(member)).rpartition(":")[0].strip("[]")
    try:
        address_infos = await asyncio.get_running_loop().getaddrinfo(
            host, 0, type=socket.SOCK_STREAM
        )
    except (OSError, UnicodeError) as error:  # UnicodeError: not a valid host name
        raise BlixardError(Code.UNAVAILABLE, f"cannot resolve {host}: {error}") from error
    return str(address_infos[0][4][0])
