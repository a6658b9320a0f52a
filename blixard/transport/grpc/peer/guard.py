"""Admits gRPC calls from cluster members, and ends the calls of a node that is removed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import lru_cache
from typing import Any

import structlog

from blixard.model.errors import BlixardError
from blixard.security.node_identity import NodeIdentity, identity_from_pem
from blixard.transport.admission import NO_IDENTITY, NOT_A_MEMBER, UNAUTHENTICATED, Admission
from blixard.transport.grpc.peer.channels import INCARNATION_KEY

_log = structlog.get_logger(__name__)
_cached_identity = lru_cache(maxsize=256)(identity_from_pem)


class MembershipGuard:
    """Checks each caller's membership and tracks its calls.

    :param is_member: returns whether (name, number) is a current member.
    :param on_refusal: called for each refusal, with a reason from `blixard.transport.admission`.
    :param has_recent_join: returns whether a host has just joined the cluster.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        *,
        incarnation: int,
        is_member: Callable[[str, int], bool],
        on_refusal: Callable[[str], None],
        has_recent_join: Callable[[], bool],
    ) -> None:
        self._on_refusal, self._has_recent_join = on_refusal, has_recent_join
        self._admission = Admission(
            identity, incarnation=incarnation, is_member=is_member, on_refusal=on_refusal
        )
        self._calls: dict[int, set[asyncio.Timeout]] = {}

    def identify(self, context: Any) -> NodeIdentity:
        """Return the identity of the calling node.

        :raises BlixardError: if it is refused.
        """
        pem = context.auth_context().get("x509_pem_cert", [b""])[0]
        try:
            peer = _cached_identity(pem)
        except BlixardError as error:
            raise self._admission.refuse(NO_IDENTITY, context.peer(), error.message) from error
        incarnation = dict(context.invocation_metadata() or ()).get(INCARNATION_KEY, "")
        self._admission.check(peer, str(incarnation), context.peer())
        return peer

    @asynccontextmanager
    async def admit_call(self, context: Any) -> AsyncIterator[NodeIdentity]:
        """Admit a node's call and track the call while the context is open.

        :raises BlixardError: PERMISSION_DENIED if the node is not a member, or is removed during
            the call.
        """
        peer = self.identify(context)
        limit = asyncio.timeout(None)
        calls = self._calls.setdefault(peer.number, set())
        try:
            async with limit:
                calls.add(limit)
                yield peer
        except TimeoutError as error:
            if not limit.expired():
                raise
            message = f"{peer.name} ({peer.number}) is no longer a member of this cluster"
            raise self._admission.refuse(NOT_A_MEMBER, context.peer(), message) from error
        finally:
            calls.discard(limit)

    def end_calls(self, member: int) -> None:
        """End all calls of a node immediately."""
        now = asyncio.get_running_loop().time()
        for limit in self._calls.pop(member, ()):
            limit.reschedule(now)

    def record_unauthenticated(self) -> None:
        """Record a connection that ended or stalled before its peer was authenticated."""
        if self._has_recent_join():
            # A joining host tests this port without a certificate. gRPC does not reveal the caller,
            # so the connection is still counted.
            self._on_refusal(UNAUTHENTICATED)
            _log.info("a connection had no certificate, which is expected during a join")
            return
        self._admission.refuse(
            UNAUTHENTICATED,
            "",
            "a caller did not present a certificate signed by this cluster's CA",
        )
