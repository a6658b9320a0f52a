"""The dispatcher that wires bind to while a node starts: it says what the node waits for.

A host that waits for its cluster's state may wait for ever, if it was removed meanwhile or nobody
finds it. So it can be told to join anew, or to leave; nothing else is decided without a state.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.security import identity, policy
from blixard.security.principal import Principal
from blixard.services.call import Call, Dispatcher
from blixard.services.checks import check
from blixard.services.core import Moves
from blixard.services.joining import entered
from blixard.services.pipeline import HEALTH

_ENTER, _LEAVE = "NodeService/EnterCluster", "NodeService/LeaveCluster"


class Front:
    """Answers for a node until `serve` puts the node's own dispatcher behind it.

    :param reason: why the node does not serve yet.
    :param stranded: whether the node waits for the state of a cluster that has admitted it.
    :param moves: has the node change its cluster.
    :param user_name: the name of a user by its uid.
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
        """Have this one answer from now on."""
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
        """As Dispatcher.authenticate: tokens are in the state, which is not there yet."""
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
        return BlixardError(Code.UNAVAILABLE, f"not ready: {self._reason()}", retry_after=1.0)
