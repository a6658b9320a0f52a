"""Manages gRPC channels to the other nodes. TLS verifies the peer before any data is sent."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Any

import grpc
import structlog

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError, Code
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.transport.grpc.window import WINDOW_OPTIONS

ADDRESS_KEY = "blixard-address"
INCARNATION_KEY = "blixard-incarnation"

PING_SECONDS = 3.0
"""Keepalive interval and timeout. A silently broken link is detected within twice this time."""

_OLD_SECONDS = 24 * 3600.0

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
    # The timeout of one attempt. The next attempt finds a link that has recovered.
    ("grpc.min_reconnect_backoff_ms", 5000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    *KEEPALIVE_OPTIONS,
    *WINDOW_OPTIONS,
)

_log = structlog.get_logger(__name__)


class Lane(Enum):
    """The traffic class of a connection. To avoid head-of-line blocking, images do not share a
    connection with Raft messages or with calls.
    """

    RAFT = "raft"
    BULK = "bulk"
    IMAGES = "images"


@dataclass
class Connection:
    """A channel to one node. `old`: the channel was replaced, as for a new address or key."""

    channel: Any
    target: str
    old: bool = False


class Channels:
    """One connection per node and traffic class, created on first use.

    :param me: this node's identity.
    :param incarnation: the cluster incarnation as this node knows it.
    :param address: this node's advertised ``HOST:PORT``, sent with each call.
    :param find: returns a node's address for its number, or '' if unknown.
    """

    def __init__(
        self, me: NodeIdentity, *, incarnation: int, address: str, find: Callable[[int], str]
    ) -> None:
        self.me = me
        self._incarnation = incarnation
        self.moved(address)
        self._find = find
        self._open: dict[tuple[int, Lane], Connection] = {}
        self._credentials: Any = None
        self._closing: dict[asyncio.Task[None], Any] = {}

    def present(self, credentials: NodeCredentials) -> None:
        """Use this client certificate on future connections."""
        self._credentials = grpc.ssl_channel_credentials(
            credentials.ca_cert_pem, credentials.key_pem, credentials.cert_pem
        )
        for member, lane in tuple(self._open):
            self.renew(member, lane)

    def moved(self, address: str) -> None:
        """Advertise a new address for this node."""
        self.metadata = ((INCARNATION_KEY, str(self._incarnation)), (ADDRESS_KEY, address))

    def to(self, member: int, lane: Lane) -> Connection:
        """Return the connection to a node.

        :raises BlixardError: UNAVAILABLE if the node's address is not known.
        """
        target = self._find(member)
        held = self._open.get((member, lane))
        if held is not None and held.target != target:
            self.renew(member, lane)
            held = None
        if held is None:
            if not target:
                raise BlixardError(
                    Code.UNAVAILABLE,
                    f"the address of member {member} is not known",
                    retry_after=1.0,
                )
            held = self._open[member, lane] = Connection(self._channel(member, target), target)
        return held

    def heard(self, member: int) -> None:
        """Handle contact from a node: use its current address, and skip any reconnect backoff."""
        target = self._find(member)
        for lane in Lane:
            held = self._open.get((member, lane))
            if held is not None and held.target != target:
                self.leave(member, lane)
            self.revive(member, lane)

    def revive(self, member: int, lane: Lane) -> None:
        """Replace a failed connection, so that the next use reconnects without backoff."""
        held = self._open.get((member, lane))
        failed = grpc.ChannelConnectivity.TRANSIENT_FAILURE
        if held is not None and held.channel.get_state() is failed:
            self.renew(member, lane)

    def leave(self, member: int, lane: Lane) -> None:
        """Replace a connection to an outdated address. Calls continue only if it is connected."""
        ready = self._open[member, lane].channel.get_state() is grpc.ChannelConnectivity.READY
        self.renew(member, lane, _OLD_SECONDS if ready else None)

    def renew(self, member: int, lane: Lane, grace: float | None = _OLD_SECONDS) -> None:
        """Make the next use open a new connection. Existing calls get `grace` seconds."""
        held = self._open.pop((member, lane), None)
        if held is not None:
            held.old = True
            self._close(held, grace)

    def forget(self, member: int) -> None:
        """End all calls to a node."""
        for lane in Lane:
            if (held := self._open.pop((member, lane), None)) is not None:
                self._close(held, None)

    async def close(self) -> None:
        """End all calls, including those on replaced connections."""
        for member, _ in tuple(self._open):
            self.forget(member)
        channels = tuple(self._closing.values())
        for task in self._closing:
            task.cancel()
        await asyncio.gather(*self._closing, return_exceptions=True)
        await asyncio.gather(*(channel.close() for channel in channels))

    def _channel(self, member: int, target: str) -> Any:
        assert self._credentials is not None, "present() must be called first"
        peer = NodeIdentity(cluster_id=self.me.cluster_id, name="", number=member)
        # Verify the node's identity in the certificate, regardless of the address used.
        options = (*_OPTIONS, ("grpc.ssl_target_name_override", peer.host))
        return grpc.aio.secure_channel(target, self._credentials, options=options)

    def _close(self, held: Connection, grace: float | None) -> None:
        task = spawn(held.channel.close(grace), name=f"close {held.target}", on_failure=_failed)
        self._closing[task] = held.channel
        task.add_done_callback(self._closing.pop)


def _failed(error: BaseException) -> None:
    _log.error("failed to close a connection to a member", exc_info=error)
