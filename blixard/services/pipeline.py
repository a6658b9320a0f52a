"""Runs each call through authentication, authorization, validation and its handler.

All transports share this pipeline, so that none can skip a stage. Deadlines, cancellation and
call metrics are implemented in `blixard.transport.calls`.
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, aclosing, nullcontext
from functools import lru_cache, partial
from typing import Any

import msgspec
from msgspec.structs import replace

from blixard.model import request_id as ids
from blixard.model import validate
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.older_form import older_form
from blixard.model.record import VmRecord
from blixard.model.requests import FetchVmImageRequest, JoinClusterRequest
from blixard.model.vm import VmSpec
from blixard.observability.metrics import Metrics
from blixard.schema.methods import Effect, Where
from blixard.security import (
    caller_certificate,
    console_tickets,
    enrolment,
    identity,
    policy,
    tokens,
)
from blixard.security.principal import Principal
from blixard.security.rates import Rates
from blixard.security.secretbox import SecretBox
from blixard.services.audit.service import record_denied, record_hidden, record_unauthenticated
from blixard.services.authorization import Judging
from blixard.services.authz.authorizer import Judge
from blixard.services.base.call import Call
from blixard.services.base.context import Request
from blixard.services.base.node_context import Core, ScopedCore
from blixard.services.base.resources import THING, check_kept, named
from blixard.services.images.orphan_sweep import Arrivals
from blixard.services.importing.orphans import bases
from blixard.services.registry import check, handlers
from blixard.services.sessions import Sessions
from blixard.services.shutdown import Stopping
from blixard.services.validation.normalize import respelled
from blixard.state.results import FUTURE_SLACK_MS, taken_from_ms

HEALTH = "ClusterService/HealthCheck"
"""The only method that clients can call before the daemon is ready. It reports the reason."""

SCOPES_MAX = 256
"""Maximum number of tenant sets whose scoped view of the state is cached."""

_CLUSTER = (policy.CLUSTER,)
_caller_of = lru_cache(maxsize=1024)(caller_certificate.read)
_encoder = msgspec.json.Encoder(order="deterministic")


class Pipeline:
    """The dispatcher that runs calls on this node; implements
    `blixard.services.base.call.Dispatcher`.

    :param readiness: returns the reason why the daemon is not ready, or ''.
    :param decides: returns whether the node can act as leader although it is not ready, for
        example while the hypervisor is unavailable.
    :param rates: the rate limit per caller; None means unlimited.
    :param before_metrics: updates the gauges before they are read.
    """

    def __init__(
        self,
        core: Core,
        *,
        metrics: Metrics,
        readiness: Callable[[], str],
        before_metrics: Callable[[], Awaitable[None]],
        user_name: Callable[[int], str],
        rates: Rates | None = None,
        decides: Callable[[], bool] = lambda: False,
    ) -> None:
        self.core = self._core = core
        self._metrics = metrics
        self._readiness = readiness
        self._decides = decides
        self._before_metrics = before_metrics
        self._user_name = user_name
        self._rates = rates or Rates(0, 0)
        self._tickets = console_tickets.Tickets(core.secrets.sign_ticket)
        self.judge = Judge(core.now_ms)
        self._judging = Judging(self.judge)
        self.stopping = Stopping()
        self.sessions = Sessions(lambda: core.state, core.now_ms)
        self.arrivals = Arrivals(
            core.images, lambda: core.state, lambda: bases(core.files.vms, core.state.vms)
        )
        self._handlers = handlers(self.readiness, self.arrivals)
        self._scoped = lru_cache(maxsize=SCOPES_MAX)(partial(ScopedCore.over, core))

    async def unary(self, call: Call) -> Value:
        """Run a call that has one reply."""
        context = self.admit(call)
        await self._linearize(call)
        context.judge()
        record_hidden(self._core, call, context.core.state)
        async with self._limit(call):
            reply = await self._handlers[call.method.key](context, context.call.request)
        assert isinstance(reply, call.method.reply)
        return reply

    async def stream(self, call: Call) -> AsyncGenerator[Value, None]:
        """Run a call whose reply is a stream."""
        context = self.admit(call)
        await self._linearize(call)
        context.judge()
        record_hidden(self._core, call, context.core.state)
        items = self.paced(call, self._handlers[call.method.key](context, context.call.request))
        async with aclosing(items):
            async for item in items:
                yield item

    async def paced(
        self, call: Call, items: AsyncGenerator[Value, None]
    ) -> AsyncGenerator[Value, None]:
        """Yield the items of a stream for as long as the caller may receive them.

        The stream ends when the caller's token is revoked or expires, or when the VM moves to a
        tenant outside the caller's scope. An open-ended stream also ends when the node stops.
        """
        vm = self._vm(call)
        if call.accepted is not None:
            call.accepted()
        async with aclosing(items):
            while True:
                # The limits cover only the wait, so an item that is being sent is not cut off.
                async with self.sessions.limit(call.principal, vm), self._limit(call):
                    item = await anext(items, None)
                if item is None:
                    return
                yield item

    def _vm(self, call: Call) -> VmRecord | None:
        """Return the VM of a stream if a tenant transfer could end the caller's access to it."""
        if not call.principal.tenants or call.method.service != "VmService":
            return None
        record = named(call, self.seen_by(call.principal).state).get(THING)
        return record if isinstance(record, VmRecord) else None

    def _limit(self, call: Call) -> AbstractAsyncContextManager[None]:
        return self.stopping.limit() if call.method.waits else nullcontext()

    def admit(self, call: Call) -> Request:
        """Authorize and validate a call, and return the context for its handler.

        Denials are recorded in the audit log, as is any failure of a host that tries to join.
        A call that changes the replicated state gets a generated request ID if it has none.
        """
        try:
            return self._admitted(call)
        except BlixardError as error:
            if error.code is Code.PERMISSION_DENIED or call.principal.kind == "enrolment":
                record_denied(self._core, call, error)
            raise

    def _admitted(self, call: Call) -> Request:
        """Check authorization, readiness, the request's syntax and the request ID."""
        if (request := respelled(call.request)) is not call.request:
            call = replace(call, request=request)
        core = self.seen_by(call.principal)
        if not self.judge.behind(core.state):  # otherwise authorized after the policies compile
            self._judging.admit(core, call)
        validate.caller(call.caller)
        if (reason := self._readiness()) and not self._answers(call):
            raise BlixardError(
                Code.UNAVAILABLE, f"not ready: {reason}", retry_after=1.0, reason=Reason.NOT_READY
            )
        check(call.request)
        check_kept(call, core.state)
        if call.method.effect is not Effect.REPLICATED:
            return Request(core=core, call=call, digest=lambda: "", judging=self._judging)
        if trouble := self._core.clocks.trouble:
            raise BlixardError(Code.UNAVAILABLE, trouble)
        if (request_id := self._request_id(call.request_id)) != call.request_id:
            call = replace(call, request_id=request_id)
        binding = partial(digest, call, self._core.secrets)
        return Request(core=core, call=call, digest=binding, judging=self._judging)

    def _answers(self, call: Call) -> bool:
        """Return whether to serve a call before the node is ready, which a leader may have to."""
        for_others = call.asked and call.method.where is Where.LEADER
        return call.method.key == HEALTH or (bool(for_others) and self._decides())

    def seen_by(self, principal: Principal) -> Core:
        """Return the node context with the state restricted to the principal's tenants."""
        if not principal.tenants:
            return self._core
        return self._scoped(principal.tenants)

    def _request_id(self, given: str) -> str:
        """Return the given request ID, or a new ID if none was given.

        An ID outside the window for which results are stored is rejected. A generated ID is dated
        inside that window, even if the newest change was made with a clock that ran ahead.
        """
        now_ms, window_ms = self._core.now_ms(), self._core.state.result_window_ms
        from_ms = taken_from_ms(self._core.state, now_ms)
        if not given:
            return ids.new(max(now_ms, from_ms), self._core.random(ids.RANDOM_BYTES))
        issued_ms = ids.issued_at_ms(given)
        # The ID may be dated by any of the clocks that could be correct.
        ago_ms = [time_ms - issued_ms for time_ms in self._core.clocks.times_ms()]
        if issued_ms >= from_ms and any(-FUTURE_SLACK_MS <= ago <= window_ms for ago in ago_ms):
            return given
        if not self._core.clocks.certain:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"the timestamp of {given} does not match the clock of {self._core.node}, which "
                "cannot be verified until more voters have reported their time",
                retry_after=1.0,
            )
        if issued_ms < now_ms - window_ms:
            raise invalid(
                "request_id",
                f"{given} is older than the {window_ms // 1000} s for which results are kept, so "
                "its result is no longer stored. Check whether the change was applied, then "
                "retry with a new request ID",
            )
        if issued_ms < from_ms:
            ahead_ms = self._core.state.clock_ms - now_ms
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the newest change is dated {ahead_ms // 1000} s ahead of this node's clock, so "
                "one of the two clocks is or was wrong. Results for request IDs this old are no "
                f"longer stored; a request ID generated in {(from_ms - issued_ms) // 1000 + 1} s "
                "will be accepted",
                field="request_id",
            )
        # Another node may have generated the ID and dated it `from_ms`, as above.
        if issued_ms - max(now_ms, from_ms) > FUTURE_SLACK_MS:
            ahead_ms = issued_ms - now_ms
            raise invalid(
                "request_id",
                f"the timestamp of {given} is in the future: the client's clock is "
                f"{ahead_ms // 1000} s ahead of this node's clock",
            )
        return given

    async def _linearize(self, call: Call) -> None:
        """Wait until the state and policies include every change acknowledged before the call."""
        if call.method.needs_quorum:
            await self._core.consensus.read_index()
        if self.judge.behind(self._core.state):
            await self.judge.prepare(self._core.state)

    def unix_principal(self, uid: int | None) -> Principal:
        """Return the principal of a caller on the Unix socket, whose file mode controls access."""
        return identity.from_unix_peer(uid, "" if uid is None else self._user_name(uid))

    def authenticate(self, bearer: str, *, counted: bool = True) -> Principal:
        """Return the principal of an API or enrolment token, and count the call against its rate.

        A transport calls this once per call, before reading or decoding the rest of the request.
        """
        principal = self._principal(bearer)
        if counted:
            self._rates.spend(principal, time.monotonic())
        return principal

    def certified(self, certificate: bytes, *, counted: bool = True) -> Principal:
        """Return the principal of a client certificate (DER); count the call against its rate."""
        claimed = _caller_of(certificate)
        record = self._core.state.tokens.get(claimed.id)
        principal = identity.from_certificate(claimed, record, now_ms=self._core.now_ms())
        if counted:
            self._rates.spend(principal, time.monotonic())
        return principal

    def ticket(self, principal: Principal, method_key: str, name: str) -> str:
        """Issue a ticket for the caller's token. Authorization happens when the ticket is used."""
        if not principal.token:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "a ticket is a substitute for a token: request it with a token, over HTTPS",
            )
        until_ms = self._core.now_ms() + console_tickets.SECONDS * 1000
        nonce = self._core.random(console_tickets.NONCE_BYTES)
        return self._tickets.written(
            console_tickets.Ticket(principal.token, method_key, name, until_ms, nonce)
        )

    def redeem(self, ticket: str, method_key: str, name: str) -> Principal:
        """Return the principal of a ticket's token. The rate limit was applied at issue."""
        now_ms = self._core.now_ms()
        token = self._tickets.take(ticket, method_key, name, now_ms=now_ms)
        return identity.from_ticket(self._core.state.tokens.get(token), now_ms=now_ms)

    def _principal(self, bearer: str) -> Principal:
        if bearer.startswith(enrolment.PREFIX):
            claimed = enrolment.parse(bearer)
            known = self._core.state.enrolments.get(claimed.id)
            return identity.from_enrolment(claimed, known, ca_sha256=self._core.ca_sha256)
        presented = tokens.parse(bearer)
        record = self._core.state.tokens.get(presented.id)
        return identity.from_token(presented, record, now_ms=self._core.now_ms())

    def observe(self, wire: str, method_key: str, code: str) -> None:
        """Record a call that was denied before the caller was authenticated."""
        record_unauthenticated(self._core, wire, method_key, code)

    def readiness(self) -> str:
        """Return why the daemon is not ready, or ''. A wrong clock does not prevent reads."""
        return self._readiness() or self._core.clocks.trouble

    async def metrics_text(self, principal: Principal) -> bytes:
        """Return the metrics in Prometheus text format."""
        right = policy.Permission.METRICS
        self.judge.check(self._core.state, principal, right, _CLUSTER, right.value)
        await self._before_metrics()
        return self._metrics.render()


def digest(call: Call, secrets: SecretBox) -> str:
    """Return the hash of method, caller and content that binds a request ID to its request.

    The digest is stored, so secrets such as user-data are replaced by keyed fingerprints. With a
    plain hash, anyone who knew the rest of the request could guess passwords offline.
    """
    request: Any = call.request
    if isinstance(request, JoinClusterRequest):
        # These fields may differ between retries of the same request.
        request = replace(request, now_ms=0, shows="")
    if isinstance(request, FetchVmImageRequest):
        hidden = {name: secrets.fingerprint(value) for name, value in request.headers.items()}
        password = secrets.fingerprint(request.password)
        request = replace(request, password=password, headers=hidden)
    spec = getattr(request, "spec", None)
    if isinstance(spec, VmSpec) and spec.user_data:
        spec = replace(spec, user_data=secrets.fingerprint(spec.user_data))
        request = replace(request, spec=spec)
    parts = (call.method.key.encode(), call.principal.describe().encode())
    content = older_form(_encoder.encode(request))
    return hashlib.sha256(b"\0".join((*parts, content))).hexdigest()
