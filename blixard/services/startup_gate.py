"""Answers calls while a node starts, and reports what the node is waiting for.

A node that waits for its cluster's state may wait forever, for example if it was removed or no peer
can reach it. Such a node therefore accepts requests to join again or to leave. Apart from the
health check, all other calls need the state and are rejected.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.security import identity, policy
from blixard.security.principal import Principal
from blixard.services.base.call import Call, Dispatcher
from blixard.services.base.ports import Moves
from blixard.services.cluster.join import entered
from blixard.services.pipeline import HEALTH
from blixard.services.registry import check

_ENTER, _LEAVE = "NodeService/EnterCluster", "NodeService/LeaveCluster"


class Front:
    """The dispatcher that answers calls until `serve` installs the node's real dispatcher.

    :param reason: returns why the node is not ready.
    :param stranded: returns whether the node awaits the state of a cluster that has admitted it.
    :param moves: switches the node to another cluster.
    :param user_name: returns the user name for a uid.
    """

    def __init__(
        self,
        *,
        reason: Callable[[], str],
        stranded: Callable[[], bool],
        moves: Moves,
        user_name: Callable[[int], str],
    ) -> None:
        self._reason = reason
        self._stranded = stranded
        self._moves = moves
        self._user_name = user_name
        self._behind: Dispatcher | None = None

    def serve(self, dispatcher: Dispatcher) -> None:
        """Delegate all further calls to `dispatcher`."""
        self._behind = dispatcher

    async def unary(self, call: Call) -> Value:
        """As Dispatcher.unary."""
        if self._behind is not None:
            return await self._behind.unary(call)
        if call.method.key == HEALTH:
            return r.HealthCheckReply(healthy=False, message=self._reason())
        if call.method.key not in (_ENTER, _LEAVE) or not self._stranded():
            raise self._not_ready()
        policy.check(call.principal, policy.Permission(call.method.permission))
        check(call.request)
        if isinstance(call.request, r.EnterClusterRequest):
            return await entered(self._moves, call.request)
        await self._moves.leave()
        return r.LeaveClusterReply()

    def stream(self, call: Call) -> AsyncIterator[Value]:
        """As Dispatcher.stream."""
        if self._behind is None:
            raise self._not_ready()
        return self._behind.stream(call)

    def unix_principal(self, uid: int | None) -> Principal:
        """As Dispatcher.unix_principal."""
        if self._behind is not None:
            return self._behind.unix_principal(uid)
        return identity.from_unix_peer(uid, "" if uid is None else self._user_name(uid))

    def authenticate(self, bearer: str, *, counted: bool = True) -> Principal:
        """As Dispatcher.authenticate. Fails during startup, because tokens are in the state."""
        if self._behind is None:
            raise self._not_ready()
        return self._behind.authenticate(bearer, counted=counted)

    def certified(self, certificate: bytes, *, counted: bool = True) -> Principal:
        """As Dispatcher.certified."""
        if self._behind is None:
            raise self._not_ready()
        return self._behind.certified(certificate, counted=counted)

    def ticket(self, principal: Principal, method_key: str, name: str) -> str:
        """As Dispatcher.ticket."""
        if self._behind is None:
            raise self._not_ready()
        return self._behind.ticket(principal, method_key, name)

    def redeem(self, ticket: str, method_key: str, name: str) -> Principal:
        """As Dispatcher.redeem."""
        if self._behind is None:
            raise self._not_ready()
        return self._behind.redeem(ticket, method_key, name)

    def observe(self, wire: str, method_key: str, code: str) -> None:
        """As Dispatcher.observe."""
        if self._behind is not None:
            self._behind.observe(wire, method_key, code)

    def readiness(self) -> str:
        """As Dispatcher.readiness."""
        return self._reason() if self._behind is None else self._behind.readiness()

    async def metrics_text(self, principal: Principal) -> bytes:
        """As Dispatcher.metrics_text."""
        if self._behind is None:
            raise self._not_ready()
        return await self._behind.metrics_text(principal)

    def _not_ready(self) -> BlixardError:
        return BlixardError(
            Code.UNAVAILABLE,
            f"not ready: {self._reason()}",
            retry_after=1.0,
            reason=Reason.NOT_READY,
        )
