"""Answers calls while a node starts, and reports what the node is waiting for.

A node that has joined a cluster waits to receive the cluster's state. That wait may never end, for
example if the node was removed or no peer can reach it. Such a node therefore accepts requests to
join again or to leave. Apart from the health check, all other calls need the state and are
rejected.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.security import identity, policy
from blixard.security.principal import Principal
from blixard.services.base.call import Call, Dispatcher
from blixard.services.base.ports import ClusterSwitch
from blixard.services.cluster.join import join_unchecked
from blixard.services.pipeline import HEALTH_METHOD
from blixard.services.registry import validate_request

_ENTER_METHOD, _LEAVE_METHOD = "NodeService/EnterCluster", "NodeService/LeaveCluster"


class StartupGate:
    """The dispatcher that answers calls until `serve` installs the node's real dispatcher.

    :param reason: returns why the node is not ready.
    :param is_awaiting_state: returns whether the node has joined a cluster and is still waiting for
        that cluster's state.
    :param cluster_switch: switches the node to another cluster.
    :param user_name: returns the user name for a uid.
    """

    def __init__(
        self,
        *,
        reason: Callable[[], str],
        is_awaiting_state: Callable[[], bool],
        cluster_switch: ClusterSwitch,
        user_name: Callable[[int], str],
    ) -> None:
        self._reason = reason
        self._is_awaiting_state = is_awaiting_state
        self._cluster_switch = cluster_switch
        self._user_name = user_name
        self._delegate: Dispatcher | None = None

    def serve(self, dispatcher: Dispatcher) -> None:
        """Delegate all further calls to `dispatcher`."""
        self._delegate = dispatcher

    async def unary(self, call: Call) -> Value:
        """Run a call with one reply. During startup, only health, join and leave calls work."""
        if self._delegate is not None:
            return await self._delegate.unary(call)
        if call.method.key == HEALTH_METHOD:
            return r.HealthCheckReply(healthy=False, message=self._reason())
        if call.method.key not in (_ENTER_METHOD, _LEAVE_METHOD) or not self._is_awaiting_state():
            raise self._not_ready_error()
        policy.check(call.principal, policy.Permission(call.method.permission))
        validate_request(call.request)
        if isinstance(call.request, r.EnterClusterRequest):
            return await join_unchecked(self._cluster_switch, call.request)
        await self._cluster_switch.leave()
        return r.LeaveClusterReply()

    def stream(self, call: Call) -> AsyncIterator[Value]:
        """Run a streaming call. Fails during startup."""
        if self._delegate is None:
            raise self._not_ready_error()
        return self._delegate.stream(call)

    def unix_principal(self, uid: int | None) -> Principal:
        """Return the principal of a caller on the Unix socket."""
        if self._delegate is not None:
            return self._delegate.unix_principal(uid)
        return identity.from_unix_peer(uid, "" if uid is None else self._user_name(uid))

    def authenticate(self, bearer: str, *, rate_limited: bool = True) -> Principal:
        """Return a token's principal. Fails during startup, because tokens are in the state."""
        if self._delegate is None:
            raise self._not_ready_error()
        return self._delegate.authenticate(bearer, rate_limited=rate_limited)

    def authenticate_certificate(
        self, certificate: bytes, *, rate_limited: bool = True
    ) -> Principal:
        """Return the principal of a client certificate. Fails during startup."""
        if self._delegate is None:
            raise self._not_ready_error()
        return self._delegate.authenticate_certificate(certificate, rate_limited=rate_limited)

    def issue_ticket(self, principal: Principal, method_key: str, name: str) -> str:
        """Issue a short-lived substitute for the caller's token. Fails during startup."""
        if self._delegate is None:
            raise self._not_ready_error()
        return self._delegate.issue_ticket(principal, method_key, name)

    def redeem_ticket(self, ticket: str, method_key: str, name: str) -> Principal:
        """Return the principal of a ticket from `issue_ticket`. Fails during startup."""
        if self._delegate is None:
            raise self._not_ready_error()
        return self._delegate.redeem_ticket(ticket, method_key, name)

    def observe(self, transport: str, method_key: str, code: str) -> None:
        """Pass on a finished call's result code for auditing. Does nothing during startup."""
        if self._delegate is not None:
            self._delegate.observe(transport, method_key, code)

    def readiness(self) -> str:
        """Return why the node is not ready, or ''."""
        return self._reason() if self._delegate is None else self._delegate.readiness()

    async def metrics_text(self, principal: Principal) -> bytes:
        """Return the metrics in Prometheus text format. Fails during startup."""
        if self._delegate is None:
            raise self._not_ready_error()
        return await self._delegate.metrics_text(principal)

    def _not_ready_error(self) -> BlixardError:
        return BlixardError(
            Code.UNAVAILABLE,
            f"not ready: {self._reason()}",
            retry_after=1.0,
            reason=Reason.NOT_READY,
        )
