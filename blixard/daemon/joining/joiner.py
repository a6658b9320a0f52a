"""Requests admission to a cluster and stages the files from the reply."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import structlog
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.client.caller import Caller
from blixard.client.pinned import open_pinned
from blixard.client.retry import RetryPolicy
from blixard.config.forms import parse_bind_address
from blixard.config.settings import Settings
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.host import facts as host
from blixard.daemon.host.member_address import member_address
from blixard.daemon.joining import attempt, staging
from blixard.daemon.joining.attempt import Attempt
from blixard.daemon.joining.ways import answering, why_none_reached
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.requests import JoinClusterReply
from blixard.schema.methods import method
from blixard.security import enrolment
from blixard.security.enrolment import PresentedEnrolment
from blixard.security.node_identity import NodeIdentity

_SECONDS = 60.0
# After these errors the same request may still succeed. Any other error is final.
_OPEN = (
    Code.UNAVAILABLE,
    Code.DEADLINE_EXCEEDED,
    Code.CONFLICT,
    Code.INTERNAL,
    Code.UNAUTHENTICATED,
)

_log = structlog.get_logger(__name__)


class Joiner:
    """Joins with an enrolment token. The caller commits the join with `staging.decide`.

    :param left: the ID of the cluster that this host leaves, or ''.
    :param now_ms: Unix time in milliseconds.
    """

    def __init__(
        self, settings: Settings, *, left: str, now_ms: Callable[[], int] = unix_ms
    ) -> None:
        self._now_ms = now_ms
        self._settings = settings
        self._data = Path(settings.node.data_dir)
        self._left = left

    async def stage(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Request admission from each of `addresses` in turn, and stage the new member's files.

        :raises BlixardError: if the join fails; UNAVAILABLE if a retry may help.
        """
        presented = enrolment.parse(token)
        failures = []
        for address in addresses:
            try:
                return await self._by(address, token, presented)
            except BlixardError as error:
                if error.code not in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
                    raise
                failures.append(f"{address}: {error.message}")
            except OSError as error:
                raise BlixardError(
                    Code.UNAVAILABLE,
                    f"cannot store the files for the new cluster in {self._data}: {error}",
                ) from error
        raise BlixardError(
            Code.UNAVAILABLE, f"no node admitted this host: {'; '.join(failures)}", retry_after=2.0
        )

    async def _by(self, address: str, token: str, presented: PresentedEnrolment) -> NodeIdentity:
        member_host, port = parse_bind_address(address)
        wire = await open_pinned(member_host, port, pins=presented.pins, token=token)
        caller = Caller(wire, RetryPolicy(attempts=3))
        try:
            made = await in_thread(partial(self._begin, presented, member_host))
            async with answering(self._settings.cluster.bind_address) as shows:
                reply = await self._ask(caller, made, shows)
        finally:
            await caller.close()
        if why := await why_none_reached(reply.members, reply.ca_certificate):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the cluster admitted {made.request.name}, but this host cannot reach any of its "
                f"nodes: {why}. Set cluster.advertise_address on those nodes to an address that "
                "other hosts can connect to, open that port, and join again with the same token",
            )
        on_etcd = self._settings.consensus.engine == "etcd"
        staged = partial(staging.stage, self._data, made, reply, left=self._left, on_etcd=on_etcd)
        identity = await in_thread(staged)
        _log.info(
            "admitted to the cluster", cluster=identity.cluster_id, id=identity.number, by=address
        )
        return identity

    async def _ask(self, caller: Caller, made: Attempt, shows: str) -> JoinClusterReply:
        try:
            reply = await caller.unary(
                method("ClusterService", "JoinCluster"),
                replace(made.request, now_ms=self._now_ms(), shows=shows),
                request_id=made.request_id,
                timeout_seconds=_SECONDS,
            )
        except BlixardError as error:
            if error.code is Code.INVALID_ARGUMENT and error.field == "shows" and shows:
                return await self._ask(caller, made, "")  # the member is older than 0.6.0
            if error.code not in _OPEN:
                await in_thread(partial(attempt.forget, self._data))
            raise
        assert isinstance(reply, JoinClusterReply)
        return reply

    def _begin(self, presented: PresentedEnrolment, there: str) -> Attempt:
        address = member_address(self._settings.cluster, there)
        if address.endswith(":0"):
            raise invalid(
                "cluster.advertise_address",
                "missing: required because the port of bind_address is 0",
            )
        return attempt.begin(
            self._data,
            token_id=presented.id,
            name=self._settings.node.name,
            address=address,
            names=(*host.names(), *self._settings.tls.extra_names),
            now_ms=self._now_ms(),
        )
