"""Runs each call through authentication, authorization, validation and its handler.

All transports share this pipeline, so that none can skip a stage. Deadlines, cancellation and
call metrics are implemented in `blixard.transport.calls`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, aclosing, nullcontext
from functools import lru_cache, partial

from msgspec.structs import replace

from blixard.aiokit.pacing import compute
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax import request_id as ids
from blixard.model.syntax import validate
from blixard.observability.metrics import Metrics
from blixard.schema.methods import Effect, Routing
from blixard.security import (
    caller_certificate,
    console_tickets,
    enrolment,
    identity,
    policy,
    tokens,
)
from blixard.security.principal import Principal
from blixard.security.rate_limit import RateLimiter
from blixard.services.audit.service import (
    record_cross_tenant_access,
    record_denied,
    record_unauthenticated,
)
from blixard.services.authorization import CallAuthorizer
from blixard.services.authz.authorizer import Authorizer
from blixard.services.base.call import Call
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext, ScopedNodeContext
from blixard.services.base.ownership import check_owner
from blixard.services.base.resources import SUBJECT_FIELD, named_records
from blixard.services.base.revisions import check_expectation, check_identity
from blixard.services.cluster.witness import check_runs_on_witness
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.problems.service import ProblemService
from blixard.services.problems.support_archive import Route
from blixard.services.registry import build_handlers, validate_request
from blixard.services.request_digest import request_digest
from blixard.services.sessions import Sessions
from blixard.services.shutdown import ShutdownSignal
from blixard.services.validation.normalize import normalize_request
from blixard.services.validation.version_gate import SERVED_DURING_JOINT_UPGRADE, check_new_features
from blixard.state.feature_levels import is_too_old_to_serve
from blixard.state.results import FUTURE_SLACK_MS, earliest_accepted_ms

HEALTH_METHOD = "ClusterService/HealthCheck"
"""The only method that clients can call before the daemon has the cluster state.

Its reply says why the daemon is not ready.
"""

SCOPES_MAX = 256
"""Maximum number of cached views of the state, each filtered for one set of tenants."""

_CLUSTER = (policy.CLUSTER,)
_read_caller_certificate = lru_cache(maxsize=1024)(caller_certificate.read)


class Pipeline:
    """The dispatcher that runs calls on this node.

    Implements `blixard.services.base.call.Dispatcher`.

    :param readiness: returns the reason why the daemon is not ready, or ''.
    :param can_lead: returns whether the node can run the calls that are forwarded to the leader.
        This can be true before the node is ready, for example while the hypervisor is unavailable.
    :param rates: the rate limit per caller; None means unlimited.
    :param before_metrics: updates the gauges before they are read.
    :param is_witness: whether this node is a witness: a Raft voter that runs no VMs. A witness
        refuses the calls that need a hypervisor, an image store or the cluster's keys.
    """

    def __init__(
        self,
        node_ctx: NodeContext,
        *,
        metrics: Metrics,
        readiness: Callable[[], str],
        before_metrics: Callable[[], Awaitable[None]],
        user_name: Callable[[int], str],
        rates: RateLimiter | None = None,
        can_lead: Callable[[], bool] = lambda: False,
        is_witness: bool = False,
    ) -> None:
        self._is_witness = is_witness
        self.node_ctx = self._node_ctx = node_ctx
        self._metrics = metrics
        self._readiness = readiness
        self._can_lead = can_lead
        self._before_metrics = before_metrics
        self._scraping = asyncio.Lock()
        self._user_name = user_name
        self._rates = rates or RateLimiter(0, 0)
        self._tickets = console_tickets.Tickets(node_ctx.secrets.sign_ticket)
        self.authorizer = Authorizer(node_ctx.now_ms)
        self._call_authorizer = CallAuthorizer(self.authorizer)
        self.shutdown = ShutdownSignal()
        self.sessions = Sessions(lambda: node_ctx.state, node_ctx.now_ms)
        self.import_tracker = ImportTracker(node_ctx.images, node_ctx.gate)
        self.problems = ProblemService(readiness)
        self._route: Route = self.unary
        self._handlers = build_handlers(
            self.readiness, self.import_tracker, self.problems, self._run_nested_call
        )
        self._scoped_context = lru_cache(maxsize=SCOPES_MAX)(
            partial(ScopedNodeContext.for_tenants, node_ctx)
        )

    def route_nested_calls(self, route: Route) -> None:
        """Let the calls that a handler makes for its caller reach other nodes."""
        self._route = route

    async def _run_nested_call(self, call: Call) -> Value:
        return await self._route(call)

    async def unary(self, call: Call) -> Value:
        """Run a call that has one reply."""
        context = self._admit_to_run(call)
        await self._linearize(call)
        context.reauthorize()
        record_cross_tenant_access(self._node_ctx, call, context.node_ctx.state)
        _check_identity_unless_retry(context)
        if getattr(call.request, "dry_run", False):
            # A plan for a resource that the caller does not expect fails for misleading reasons.
            check_expectation(context.call.request, context.node_ctx.state)
        async with self._shutdown_scope(call):
            reply = await self._handlers[call.method.key](context, context.call.request)
        assert isinstance(reply, call.method.reply)
        return reply

    async def stream(self, call: Call) -> AsyncGenerator[Value, None]:
        """Run a call whose reply is a stream."""
        context = self._admit_to_run(call)
        await self._linearize(call)
        context.reauthorize()
        record_cross_tenant_access(self._node_ctx, call, context.node_ctx.state)
        _check_identity_unless_retry(context)
        items = self.guard_stream(
            call, self._handlers[call.method.key](context, context.call.request)
        )
        async with aclosing(items):
            async for item in items:
                yield item

    async def guard_stream(
        self, call: Call, items: AsyncGenerator[Value, None]
    ) -> AsyncGenerator[Value, None]:
        """Yield the items of a stream for as long as the caller may receive them.

        The stream ends when the caller's token is revoked or expires, or when the VM moves to a
        tenant outside the caller's scope. An open-ended stream also ends when the node stops.
        """
        vm = self._stream_vm(call)
        if call.on_accepted is not None:
            call.on_accepted()
        async with aclosing(items):
            while True:
                # Interrupt only the wait for the next item, so that an item that is being sent is
                # not cut off.
                async with self.sessions.guard(call.principal, vm), self._shutdown_scope(call):
                    item = await anext(items, None)
                if item is None:
                    return
                yield item

    def _stream_vm(self, call: Call) -> VmRecord | None:
        """Return the VM to watch for a change of tenant, or None if the stream needs no watch."""
        if not call.principal.tenants or call.method.service != "VmService":
            return None
        record = named_records(call, self.context_for(call.principal).state).get(SUBJECT_FIELD)
        return record if isinstance(record, VmRecord) else None

    def _shutdown_scope(self, call: Call) -> AbstractAsyncContextManager[None]:
        return self.shutdown.interruptible() if call.method.waits else nullcontext()

    def admit(self, call: Call) -> CallContext:
        """Authorize and validate a call, and return the context for its handler.

        Denials are recorded in the audit log, as is any failure of a host that tries to join.
        A call that changes the replicated state gets a generated request ID if it has none.
        """
        try:
            return self._check_call(call)
        except BlixardError as error:
            if error.code is Code.PERMISSION_DENIED or call.principal.kind == "enrolment":
                record_denied(self._node_ctx, call, error)
            raise

    def _admit_to_run(self, call: Call) -> CallContext:
        context = self.admit(call)
        if self._is_witness:
            check_runs_on_witness(self._node_ctx.state, self._node_ctx.node, call.method)
        return context

    def _check_call(self, call: Call) -> CallContext:
        """Check authorization, readiness, the request's syntax and the request ID."""
        if (request := normalize_request(call.request)) is not call.request:
            call = replace(call, request=request)
        node_ctx = self.context_for(call.principal)
        # If the policies are not compiled yet, postpone authorization. `unary` and `stream` wait
        # for the compilation, and then authorize the call before its handler runs.
        if not self.authorizer.needs_compile(node_ctx.state):
            self._call_authorizer.admit(node_ctx, call)
        validate.caller(call.caller)
        if (reason := self._readiness()) and not self._can_serve_before_ready(call):
            raise BlixardError(
                Code.UNAVAILABLE, f"not ready: {reason}", retry_after=1.0, reason=Reason.NOT_READY
            )
        validate_request(call.request)
        check_new_features(self._node_ctx.state, call.method, call.request)
        check_owner(call, node_ctx.state)
        if call.method.effect is not Effect.REPLICATED:
            return CallContext(
                node_ctx=node_ctx, call=call, digest=lambda: "", authorizer=self._call_authorizer
            )
        if skew_error := self._node_ctx.clocks.skew_error:
            raise BlixardError(Code.UNAVAILABLE, skew_error)
        if (request_id := self._validate_request_id(call.request_id)) != call.request_id:
            call = replace(call, request_id=request_id)
        digest = partial(self._digest, call)
        return CallContext(
            node_ctx=node_ctx, call=call, digest=digest, authorizer=self._call_authorizer
        )

    def _digest(self, call: Call) -> str:
        return request_digest(call, self._node_ctx.secrets, self._node_ctx.state)

    def _can_serve_before_ready(self, call: Call) -> bool:
        """Return whether to serve a call although the node is not ready.

        A node can become leader before it is ready, and the other nodes depend on it to run the
        calls that they forward.
        """
        is_forwarded_to_leader = call.entry_node and call.method.where is Routing.LEADER
        is_diagnosis = call.method.key == HEALTH_METHOD or call.method.service == "ProblemService"
        if is_too_old_to_serve(self._node_ctx.state):
            return is_diagnosis or call.method.key in SERVED_DURING_JOINT_UPGRADE
        return is_diagnosis or (bool(is_forwarded_to_leader) and self._can_lead())

    def context_for(self, principal: Principal) -> NodeContext:
        """Return the node context with the state restricted to the principal's tenants."""
        if not principal.tenants:
            return self._node_ctx
        return self._scoped_context(principal.tenants)

    def _validate_request_id(self, given: str) -> str:
        """Return the given request ID, or a new ID if none was given.

        A request ID contains a timestamp, and results are stored only for a limited time window. An
        ID outside that window is rejected, because a retry could no longer be recognized. The
        window advances with the timestamps of committed changes. If a node's clock once ran ahead,
        the window can therefore start in the future. In that case, a new ID gets the start of the
        window as its timestamp.
        """
        now_ms, window_ms = self._node_ctx.now_ms(), self._node_ctx.state.result_window_ms
        from_ms = earliest_accepted_ms(self._node_ctx.state, now_ms)
        if not given:
            return ids.new(max(now_ms, from_ms), self._node_ctx.random(ids.RANDOM_BYTES))
        issued_ms = ids.issued_at_ms(given)
        # The nodes' clocks may disagree, so accept a timestamp that fits any clock that could be
        # correct.
        ago_ms = [time_ms - issued_ms for time_ms in self._node_ctx.clocks.acceptable_times_ms()]
        if issued_ms >= from_ms and any(-FUTURE_SLACK_MS <= ago <= window_ms for ago in ago_ms):
            return given
        if not self._node_ctx.clocks.is_certain:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"the timestamp of {given} does not match the clock of {self._node_ctx.node}, "
                "which cannot be verified until more voters have reported their time",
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
            ahead_ms = self._node_ctx.state.clock_ms - now_ms
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the newest change is dated {ahead_ms // 1000} s ahead of this node's clock, so "
                "one of the two clocks is or was wrong. Results for request IDs this old are no "
                f"longer stored; a request ID generated in {(from_ms - issued_ms) // 1000 + 1} s "
                "will be accepted",
                field="request_id",
            )
        # `from_ms`, the start of the window, can be in the future. Nodes then generate IDs with the
        # timestamp `from_ms`, and may forward those calls here. So accept timestamps near
        # `from_ms`.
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
            await self._node_ctx.consensus.read_index()
        if self.authorizer.needs_compile(self._node_ctx.state):
            await self.authorizer.prepare(self._node_ctx.state)

    def unix_principal(self, uid: int | None) -> Principal:
        """Return the principal of a caller on the Unix socket, whose file mode controls access."""
        return identity.from_unix_peer(uid, "" if uid is None else self._user_name(uid))

    def authenticate(self, bearer: str, *, rate_limited: bool = True) -> Principal:
        """Return the principal of an API or enrolment token, and apply the caller's rate limit.

        A transport calls this once per call, before reading or decoding the rest of the request.
        """
        principal = self._bearer_principal(bearer)
        if rate_limited:
            self._rates.charge(principal, time.monotonic())
        return principal

    def authenticate_certificate(
        self, certificate: bytes, *, rate_limited: bool = True
    ) -> Principal:
        """Return the principal of a client certificate (DER), and apply the caller's rate limit."""
        claimed = _read_caller_certificate(certificate)
        record = self._node_ctx.state.tokens.get(claimed.id)
        principal = identity.from_certificate(claimed, record, now_ms=self._node_ctx.now_ms())
        if rate_limited:
            self._rates.charge(principal, time.monotonic())
        return principal

    def issue_ticket(self, principal: Principal, method_key: str, name: str) -> str:
        """Issue a ticket, a short-lived substitute for the caller's token.

        Authorization happens when the ticket is used.
        """
        if not principal.token:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "a ticket is a substitute for a token: request it with a token, over HTTPS",
            )
        until_ms = self._node_ctx.now_ms() + console_tickets.LIFETIME_SECONDS * 1000
        nonce = self._node_ctx.random(console_tickets.NONCE_BYTES)
        return self._tickets.encode(
            console_tickets.Ticket(
                principal.token, method_key, name, until_ms, nonce, principal.kind == "certificate"
            )
        )

    def redeem_ticket(self, ticket: str, method_key: str, name: str) -> Principal:
        """Return the principal of a ticket's token.

        The call does not count against the rate limit, because issuing the ticket already did.
        """
        now_ms = self._node_ctx.now_ms()
        redeemed = self._tickets.redeem(ticket, method_key, name, now_ms=now_ms)
        record = self._node_ctx.state.tokens.get(redeemed.token)
        return identity.from_ticket(record, is_certificate=redeemed.is_certificate, now_ms=now_ms)

    def _bearer_principal(self, bearer: str) -> Principal:
        if bearer.startswith(enrolment.PREFIX):
            claimed = enrolment.parse(bearer)
            enrolment_record = self._node_ctx.state.enrolments.get(claimed.id)
            return identity.from_enrolment(
                claimed, enrolment_record, ca_sha256=self._node_ctx.ca_sha256
            )
        presented = tokens.parse(bearer)
        record = self._node_ctx.state.tokens.get(presented.id)
        return identity.from_token(presented, record, now_ms=self._node_ctx.now_ms())

    def observe(self, transport: str, method_key: str, code: str) -> None:
        """Record a call that was denied before the caller was authenticated."""
        record_unauthenticated(self._node_ctx, transport, method_key, code)

    def readiness(self) -> str:
        """Return why the daemon is not ready, or ''.

        A wrong clock is reported here too, although the node still serves reads in that case.
        """
        return self._readiness() or self._node_ctx.clocks.skew_error

    async def metrics_text(self, principal: Principal) -> bytes:
        """Return the metrics in Prometheus text format."""
        permission = policy.Permission.METRICS
        self.authorizer.check(
            self._node_ctx.state, principal, permission, _CLUSTER, permission.value
        )
        problems = await self.problems.problems_for_metrics(self._node_ctx)
        # Without the lock, another scrape could clear a gauge while the worker thread renders it.
        async with self._scraping:
            self._metrics.problems.set(problems)
            await self._before_metrics()
            return await compute(self._metrics.render)


def _check_identity_unless_retry(context: CallContext) -> None:
    """Check `expect_uuid` before the handler, which may act before it commits a command.

    A retry gets its stored result, also if the first attempt has deleted or renamed the resource.
    """
    if context.call.request_id not in context.node_ctx.state.results:
        check_identity(context.call.request, context.node_ctx.state)
