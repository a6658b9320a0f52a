"""Requests admission to a cluster and stages the files from the reply.

Staging writes the new cluster's files next to the current files, without using them yet. A relay is
a server that forwards packets between nodes behind NAT.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import structlog
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.client.caller import Caller
from blixard.client.pinned import open_pinned
from blixard.client.retry import RetryPolicy
from blixard.config.formats import parse_bind_address
from blixard.config.settings import Settings
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.host import facts as host
from blixard.daemon.host.member_address import member_address
from blixard.daemon.joining import attempt, renewal, staging
from blixard.daemon.joining.attempt import JoinAttempt
from blixard.daemon.joining.connectivity import ensure_peer_listener, members_reachability_error
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.requests import JoinClusterReply, JoinClusterRequest
from blixard.schema.methods import method
from blixard.security import enrolment
from blixard.security.enrolment import PresentedEnrolment
from blixard.security.node_identity import NodeIdentity
from blixard.security.peer_id import RESERVED_KEY_FILE, PeerKey, host_peer_key
from blixard.transport.endpoint import Endpoint

if TYPE_CHECKING:
    from blixard.daemon.joining.relay import JoinRelays

_JOIN_TIMEOUT_SECONDS = 60.0
_DIRECT_SECONDS = 5.0
"""The timeout for connecting to a member's address if the host can also join through a relay."""
_RELAY = "relay"
"""In a list of addresses, the placeholder for the relay that the enrolment token names."""
_HOME_RELAY = "transport.iroh.home_relay"
_NO_RELAY = (
    f"the token names a relay, but this host contacts no relay unless {_HOME_RELAY} is set: set "
    "it, or give the address of a member that this host can connect to"
)
# After one of these errors, the join request stays on disk, because a retry may still succeed. Any
# other error is final.
_INCONCLUSIVE_CODES = (
    Code.UNAVAILABLE,
    Code.DEADLINE_EXCEEDED,
    Code.CONFLICT,
    Code.INTERNAL,
    Code.UNAUTHENTICATED,
)

_log = structlog.get_logger(__name__)


class Joiner:
    """Joins with an enrolment token. The caller commits the join with `staging.commit`.

    :param old_cluster_id: the ID of the cluster that this host leaves, or ''.
    :param now_ms: Unix time in milliseconds.
    """

    def __init__(
        self, settings: Settings, *, old_cluster_id: str, now_ms: Callable[[], int] = unix_ms
    ) -> None:
        self._now_ms = now_ms
        self._settings = settings
        self._data_dir = Path(settings.node.data_dir)
        self._old_cluster_id = old_cluster_id
        self._peer_key: PeerKey | None = None
        self._relays: JoinRelays | None = None

    async def stage(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Request admission, and stage the new member's files.

        Each of `addresses` is tried in turn, and then the relay that the token names.

        :raises BlixardError: if the join fails; UNAVAILABLE if a retry may help.
        """
        presented = enrolment.parse(token)
        async with AsyncExitStack() as stack:
            await self._connect_relays(presented, stack)
            join = partial(self._join_via, presented=presented)
            return await self._try_each(addresses, token, presented, join)

    async def renew(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Replace the certificate of this existing member. Connects and raises as `stage` does."""
        presented = enrolment.parse(token)
        if not (addresses or presented.relays):
            raise invalid("address", "missing: name another node, as in node1:8001")
        pending = await in_thread(partial(renewal.Renewal, self._settings, presented))
        async with AsyncExitStack() as stack:
            await self._connect_relays(presented, stack)
            return await self._try_each(
                addresses, token, presented, lambda transport, _: pending.complete_via(transport)
            )

    async def _connect_relays(self, presented: PresentedEnrolment, stack: AsyncExitStack) -> None:
        """Choose the key that identifies this host, and start connecting to its relays, if any."""
        iroh = self._settings.transport.iroh
        is_reserved = await in_thread((self._data_dir / RESERVED_KEY_FILE).exists)
        if iroh.relays or is_reserved:
            self._peer_key = await in_thread(partial(host_peer_key, self._data_dir))
        if self._peer_key is None or not iroh.relays:
            return
        from blixard.daemon.joining.relay import JoinRelays  # noqa: PLC0415 - slow import
        from blixard.transport.paths.relays import read_access  # noqa: PLC0415

        access = await in_thread(partial(read_access, iroh))
        self._relays = JoinRelays(access, self._peer_key, presented)
        stack.push_async_callback(self._relays.close)

    async def _try_each(
        self,
        addresses: Sequence[str],
        token: str,
        presented: PresentedEnrolment,
        request: Callable[[Endpoint, str], Awaitable[NodeIdentity]],
    ) -> NodeIdentity:
        can_use_relay = self._relays is not None and bool(presented.relays)
        if not addresses and not can_use_relay:
            raise BlixardError(Code.FAILED_PRECONDITION, _NO_RELAY, field=_HOME_RELAY)
        failures = []
        for address in (*addresses, *([_RELAY] if can_use_relay else [])):
            try:
                async with self._connect(address, token, presented) as transport:
                    return await request(transport, address)
            except BlixardError as error:
                if error.code not in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
                    raise
                failures.append(f"{address}: {error.message}")
            except OSError as error:
                raise BlixardError(
                    Code.UNAVAILABLE,
                    f"cannot store the files for the new cluster in {self._data_dir}: {error}",
                ) from error
        if presented.relays and not can_use_relay:
            failures.append(_NO_RELAY)
        raise BlixardError(
            Code.UNAVAILABLE, f"no node admitted this host: {'; '.join(failures)}", retry_after=2.0
        )

    @asynccontextmanager
    async def _connect(
        self, address: str, token: str, presented: PresentedEnrolment
    ) -> AsyncIterator[Endpoint]:
        if self._relays is not None and address == _RELAY:
            async with self._relays.member_endpoint(token) as transport:
                yield transport
            return
        opening = open_pinned(*parse_bind_address(address), pins=presented.pins, token=token)
        if self._relays is None or not presented.relays:
            yield await opening
            return
        # The member's address may be private to another site. On this host's network, such an
        # address is unreachable or belongs to an unrelated machine. Report every failure as
        # UNAVAILABLE, so that the caller goes on to try the relay.
        try:
            transport = await asyncio.wait_for(opening, _DIRECT_SECONDS)
        except TimeoutError as error:
            raise BlixardError(Code.UNAVAILABLE, "no answer") from error
        except BlixardError as error:
            raise BlixardError(Code.UNAVAILABLE, error.message) from error
        yield transport

    async def _join_via(
        self, transport: Endpoint, address: str, presented: PresentedEnrolment
    ) -> NodeIdentity:
        member_hosts = () if address == _RELAY else parse_bind_address(address)[:1]
        caller = Caller(transport, RetryPolicy(attempts=3))
        try:
            join_attempt = await in_thread(partial(self._begin_attempt, presented, *member_hosts))
            async with ensure_peer_listener(self._settings.cluster.bind_address) as fingerprint:
                request = replace(
                    join_attempt.request,
                    shows=fingerprint,
                    relays=self._settings.transport.iroh.relays,
                )
                reply = await self._request_admission(caller, join_attempt.request_id, request)
        finally:
            await caller.close()
        if problem := await self._members_error(reply):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the cluster admitted {join_attempt.request.name}, but this host cannot reach "
                f"any of its nodes: {problem}. Set cluster.advertise_address on those nodes to an "
                "address that other hosts can connect to, open that port, and join again with "
                "the same token",
            )
        on_etcd = self._settings.consensus.engine == "etcd"
        stage_files = partial(
            staging.stage,
            self._data_dir,
            join_attempt,
            reply,
            old_cluster_id=self._old_cluster_id,
            on_etcd=on_etcd,
        )
        identity = await in_thread(stage_files)
        _log.info(
            "admitted to the cluster", cluster=identity.cluster_id, id=identity.number, by=address
        )
        return identity

    @property
    def _is_relay_connected(self) -> bool:
        return self._relays is not None and self._relays.is_reachable

    async def _relay_connects(self) -> bool:
        # A direct attempt can fail sooner than the handshake with a working relay completes.
        return self._relays is not None and await self._relays.becomes_reachable()

    async def _members_error(self, reply: JoinClusterReply) -> str:
        """Return why this host reaches no member directly or through a relay, or ''."""
        have_relays = any(member.relays for member in reply.members)
        if have_relays and self._is_relay_connected:
            return ""
        problem = await members_reachability_error(reply.members, reply.ca_certificate)
        return "" if problem and have_relays and await self._relay_connects() else problem

    async def _request_admission(
        self, caller: Caller, request_id: str, request: JoinClusterRequest
    ) -> JoinClusterReply:
        relay_connected = bool(request.relays) and self._is_relay_connected
        try:
            reply = await caller.unary(
                method("ClusterService", "JoinCluster"),
                replace(request, now_ms=self._now_ms(), relay_connected=relay_connected),
                request_id=request_id,
                timeout_seconds=_JOIN_TIMEOUT_SECONDS,
            )
        except BlixardError as error:
            needs_relay = error.field == "address" and error.code is not Code.INVALID_ARGUMENT
            may_connect = bool(request.relays) and not relay_connected
            if needs_relay and may_connect and await self._relay_connects():
                return await self._request_admission(caller, request_id, request)
            if error.code not in _INCONCLUSIVE_CODES:
                await in_thread(partial(attempt.discard, self._data_dir))
            raise
        assert isinstance(reply, JoinClusterReply)
        return reply

    def _begin_attempt(self, presented: PresentedEnrolment, *peer_host: str) -> JoinAttempt:
        address = member_address(self._settings.cluster, *peer_host)
        if address.endswith(":0"):
            raise invalid(
                "cluster.advertise_address",
                "missing: required because the port of bind_address is 0",
            )
        return attempt.load_or_create(
            self._data_dir,
            token_id=presented.id,
            name=self._settings.node.name,
            address=address,
            names=(*host.host_names(), *self._settings.tls.extra_names),
            now_ms=self._now_ms(),
            witness=self._settings.node.witness,
            peer_key=self._peer_key,
        )
