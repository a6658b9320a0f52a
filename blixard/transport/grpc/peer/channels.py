"""Manages gRPC channels to the other nodes. TLS verifies the peer before any data is sent."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import Enum
from typing import Any

import grpc
import structlog

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.model.errors import BlixardError, Code
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.transport.grpc.window import WINDOW_OPTIONS

ADDRESS_KEY = "blixard-address"
INCARNATION_KEY = "blixard-incarnation"

PING_SECONDS = 3.0
"""Keepalive interval and timeout. A silently broken link is detected within twice this time."""

_REPLACED_GRACE_SECONDS = 24 * 3600.0

KEEPALIVE_OPTIONS = (
    ("grpc.keepalive_time_ms", int(PING_SECONDS * 1000)),
    ("grpc.keepalive_timeout_ms", int(PING_SECONDS * 1000)),
    # This timeout applies to every ping. grpc's default is one minute.
    ("grpc.http2.ping_timeout_ms", int(PING_SECONDS * 1000)),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # Server side: accept pings at this rate instead of treating them as abuse.
    ("grpc.http2.min_ping_interval_without_data_ms", int(PING_SECONDS * 500)),
)

_OPTIONS = (
    ("grpc.enable_retries", 0),
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # Despite its name, this option is the timeout of one connection attempt. The timeout is short
    # so that a new attempt soon finds a link that has recovered.
    ("grpc.min_reconnect_backoff_ms", 5000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    *KEEPALIVE_OPTIONS,
    *WINDOW_OPTIONS,
)

_log = structlog.get_logger(__name__)


class TrafficClass(Enum):
    """The traffic class of a connection.

    Raft messages, bulk traffic (API calls, snapshots and replication) and images each have their
    own connection, to avoid head-of-line blocking.
    """

    RAFT = "raft"
    BULK = "bulk"
    IMAGES = "images"


@dataclass
class Connection:
    """A channel to one node.

    `is_superseded` is true once the channel has been replaced, for example because the remote node
    has a new address or the local node has a new certificate.
    """

    channel: Any
    target: str
    is_superseded: bool = False


class Channels:
    """One connection per node and traffic class, created on first use.

    :param identity: this node's identity.
    :param incarnation: the cluster incarnation as this node knows it. The incarnation increases
        each time the cluster is recovered from lost quorum.
    :param address: this node's advertised ``HOST:PORT``, sent with each call.
    :param find_address: returns a node's address for its number, or '' if unknown.
    :param is_relayed: returns whether a node may be behind a different NAT from this node.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        *,
        incarnation: int,
        address: str,
        find_address: Callable[[int], str],
        is_relayed: Callable[[int], bool] = lambda _: False,
    ) -> None:
        self._is_relayed = is_relayed
        self.identity = identity
        self._incarnation = incarnation
        self.advertise(address)
        self._find_address = find_address
        self._connections: dict[tuple[int, TrafficClass], Connection] = {}
        self._by_address: dict[int, dict[str, Connection]] = {}
        self._credentials: Any = None
        self._closing: dict[asyncio.Task[None], Any] = {}

    def present(self, credentials: NodeCredentials) -> None:
        """Use this client certificate on future connections."""
        self._credentials = grpc.ssl_channel_credentials(
            credentials.ca_cert_pem, credentials.key_pem, credentials.cert_pem
        )
        for member, traffic_class in tuple(self._connections):
            self.replace(member, traffic_class)
        for member in tuple(self._by_address):
            self.close_unlisted(member, ())

    def advertise(self, address: str) -> None:
        """Advertise a new address for this node."""
        self._address = address
        self.metadata = ((INCARNATION_KEY, str(self._incarnation)), (ADDRESS_KEY, address))

    def connection_to(self, member: int, traffic_class: TrafficClass) -> Connection:
        """Return the connection to a node.

        :raises BlixardError: UNAVAILABLE if the remote node's address is not known, or equals the
            local node's address. Nodes behind different NATs can have the same private address.
        """
        target = self._find_address(member)
        connection = self._connections.get((member, traffic_class))
        if connection is not None and connection.target != target:
            self.replace(member, traffic_class)
            connection = None
        if connection is None:
            if not target:
                raise BlixardError(
                    Code.UNAVAILABLE,
                    f"the address of member {member} is not known",
                    retry_after=1.0,
                )
            if target == self._address and self._is_relayed(member):
                raise BlixardError(
                    Code.UNAVAILABLE,
                    f"the node has the same private address as this node, {target}",
                )
            connection = self._connections[member, traffic_class] = Connection(
                self._new_channel(member, target), target
            )
        return connection

    def connection_at(self, member: int, address: str) -> Connection:
        """Return a connection to one address of a node, for testing that address."""
        connections = self._by_address.setdefault(member, {})
        connection = connections.get(address)
        failed = grpc.ChannelConnectivity.TRANSIENT_FAILURE
        if connection is not None and connection.channel.get_state() is failed:
            # During its backoff, a channel fails each call without testing the address.
            self._close(connection, None)
            connection = None
        if connection is None:
            connection = Connection(self._new_channel(member, address), address)
            connections[address] = connection
        return connection

    def close_unlisted(self, member: int, addresses: Collection[str]) -> None:
        """Close the connections from `connection_at` to any other address of the node."""
        connections = self._by_address.get(member, {})
        for address in connections.keys() - addresses:
            self._close(connections.pop(address), 2 * PING_SECONDS)

    def on_switch(self, member: int, has_failed: bool) -> None:
        """Replace the connections to a node. Calls at a failed address end at once."""
        for traffic_class in TrafficClass:
            self.replace(member, traffic_class, None if has_failed else _REPLACED_GRACE_SECONDS)

    def on_contact(self, member: int) -> None:
        """Refresh the connections to a node that has just contacted this node.

        Connections to an outdated address are replaced. Failed connections are replaced too, so
        that the next call does not wait for the reconnect backoff.
        """
        target = self._find_address(member)
        for traffic_class in TrafficClass:
            connection = self._connections.get((member, traffic_class))
            if connection is not None and connection.target != target:
                self.replace_outdated(member, traffic_class)
            self.reset_backoff(member, traffic_class)

    def reset_backoff(self, member: int, traffic_class: TrafficClass) -> None:
        """Replace a failed connection, so that the next use reconnects without backoff."""
        connection = self._connections.get((member, traffic_class))
        failed = grpc.ChannelConnectivity.TRANSIENT_FAILURE
        if connection is not None and connection.channel.get_state() is failed:
            self.replace(member, traffic_class)

    def close_failed(self, member: int) -> None:
        """Close the failed connections to a node, which would otherwise reconnect every second."""
        for traffic_class in TrafficClass:
            self.reset_backoff(member, traffic_class)

    def replace_outdated(self, member: int, traffic_class: TrafficClass) -> None:
        """Replace a connection to an outdated address.

        Calls in progress continue if the old connection is established. Otherwise they are
        cancelled.
        """
        ready = (
            self._connections[member, traffic_class].channel.get_state()
            is grpc.ChannelConnectivity.READY
        )
        self.replace(member, traffic_class, _REPLACED_GRACE_SECONDS if ready else None)

    def replace(
        self,
        member: int,
        traffic_class: TrafficClass,
        grace: float | None = _REPLACED_GRACE_SECONDS,
    ) -> None:
        """Make the next use open a new connection. Existing calls get `grace` seconds."""
        connection = self._connections.pop((member, traffic_class), None)
        if connection is not None:
            connection.is_superseded = True
            self._close(connection, grace)

    def forget(self, member: int) -> None:
        """End all calls to a node."""
        for traffic_class in TrafficClass:
            if (connection := self._connections.pop((member, traffic_class), None)) is not None:
                self._close(connection, None)
        for connection in self._by_address.pop(member, {}).values():
            self._close(connection, None)

    async def close(self) -> None:
        """End all calls, including those on replaced connections."""
        for member in {*self._by_address, *(member for member, _ in self._connections)}:
            self.forget(member)
        channels = tuple(self._closing.values())
        await cancel_all(*self._closing)
        await asyncio.gather(*(channel.close() for channel in channels))

    def _new_channel(self, member: int, target: str) -> Any:
        assert self._credentials is not None, "present() must be called first"
        peer = NodeIdentity(cluster_id=self.identity.cluster_id, name="", number=member)
        # Verify the node's identity in the certificate, regardless of the address used.
        options = (*_OPTIONS, ("grpc.ssl_target_name_override", peer.host))
        return grpc.aio.secure_channel(target, self._credentials, options=options)

    def _close(self, connection: Connection, grace: float | None) -> None:
        task = spawn(
            connection.channel.close(grace),
            name=f"close {connection.target}",
            on_failure=_log_close_failure,
        )
        self._closing[task] = connection.channel
        task.add_done_callback(self._closing.pop)


def _log_close_failure(error: BaseException) -> None:
    _log.error("failed to close a connection to a member", exc_info=error)
