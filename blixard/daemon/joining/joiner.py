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
from blixard.config.formats import parse_bind_address
from blixard.config.settings import Settings
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.host import facts as host
from blixard.daemon.host.member_address import member_address
from blixard.daemon.joining import attempt, staging
from blixard.daemon.joining.attempt import JoinAttempt
from blixard.daemon.joining.connectivity import ensure_peer_listener, members_reachability_error
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.requests import JoinClusterReply
from blixard.schema.methods import method
from blixard.security import enrolment
from blixard.security.enrolment import PresentedEnrolment
from blixard.security.node_identity import NodeIdentity

_JOIN_TIMEOUT_SECONDS = 60.0
# After one of these errors, a retry of the same join request may still succeed. Any other error is
# final.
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

    async def stage(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Request admission from each of `addresses` in turn, and stage the new member's files.

        :raises BlixardError: if the join fails; UNAVAILABLE if a retry may help.
        """
        presented = enrolment.parse(token)
        failures = []
        for address in addresses:
            try:
                return await self._join_via(address, token, presented)
            except BlixardError as error:
                if error.code not in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
                    raise
                failures.append(f"{address}: {error.message}")
            except OSError as error:
                raise BlixardError(
                    Code.UNAVAILABLE,
                    f"cannot store the files for the new cluster in {self._data_dir}: {error}",
                ) from error
        raise BlixardError(
            Code.UNAVAILABLE, f"no node admitted this host: {'; '.join(failures)}", retry_after=2.0
        )

    async def _join_via(
        self, address: str, token: str, presented: PresentedEnrolment
    ) -> NodeIdentity:
        member_host, port = parse_bind_address(address)
        transport = await open_pinned(member_host, port, pins=presented.pins, token=token)
        caller = Caller(transport, RetryPolicy(attempts=3))
        try:
            join_attempt = await in_thread(partial(self._begin_attempt, presented, member_host))
            async with ensure_peer_listener(self._settings.cluster.bind_address) as fingerprint:
                reply = await self._request_admission(caller, join_attempt, fingerprint)
        finally:
            await caller.close()
        if problem := await members_reachability_error(reply.members, reply.ca_certificate):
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

    async def _request_admission(
        self, caller: Caller, join_attempt: JoinAttempt, certificate_sha256: str
    ) -> JoinClusterReply:
        try:
            reply = await caller.unary(
                method("ClusterService", "JoinCluster"),
                replace(join_attempt.request, now_ms=self._now_ms(), shows=certificate_sha256),
                request_id=join_attempt.request_id,
                timeout_seconds=_JOIN_TIMEOUT_SECONDS,
            )
        except BlixardError as error:
            if (
                error.code is Code.INVALID_ARGUMENT
                and error.field == "shows"
                and certificate_sha256
            ):
                # A member older than 0.6.0 rejects the `shows` field (the fingerprint of this
                # host's certificate), so retry without it.
                return await self._request_admission(caller, join_attempt, "")
            if error.code not in _INCONCLUSIVE_CODES:
                await in_thread(partial(attempt.discard, self._data_dir))
            raise
        assert isinstance(reply, JoinClusterReply)
        return reply

    def _begin_attempt(self, presented: PresentedEnrolment, peer_host: str) -> JoinAttempt:
        address = member_address(self._settings.cluster, peer_host)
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
        )
