"""A request's way: who, may, syntax, decision, commit. Written once, so that no wire skips one.

Deadlines, cancellation and counting are the wires' common rules (transport.calls).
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
from blixard.model.errors import BlixardError, Code, invalid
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
from blixard.services.about import THING, check_kept, named
from blixard.services.arrivals import Arrivals
from blixard.services.audit import record_denied, record_hidden, record_unauthenticated
from blixard.services.call import Call
from blixard.services.checks import check
from blixard.services.core import Core, Request, ScopedCore
from blixard.services.handlers import handlers
from blixard.services.judge import Judge
from blixard.services.judging import Judging
from blixard.services.leftovers import bases
from blixard.services.sessions import Sessions
from blixard.services.spellings import respelled
from blixard.services.stopping import Stopping
from blixard.state.results import FUTURE_SLACK_MS, taken_from_ms

HEALTH = "ClusterService/HealthCheck"
"""The one method that answers before the daemon is ready, and says why it is not."""
WITHOUT_MAJORITY = frozenset(
    {
        *(HEALTH, "MemberService/ListMembers"),
        *("NodeService/EnterCluster", "NodeService/LeaveCluster", "NodeService/StartVmAlone"),
        *("MemberService/GetMemberCertificate", "MemberService/RenewMemberCertificate"),
        *("MemberService/GetTransportStatus", "MemberService/LocateMember"),
    }
)
"""About what this node knows, or is: they are asked where the cluster cannot decide."""

SCOPES_MAX = 256
"""So many sets of tenants have their view of the state kept."""

_CLUSTER = (policy.CLUSTER,)
_caller_of = lru_cache(maxsize=1024)(caller_certificate.read)
_encoder = msgspec.json.Encoder(order="deterministic")


class Pipeline:
    """The dispatcher that every wire binds to (services.call.Dispatcher).

    :param readiness: says why the daemon does not serve yet, or ''.
    :param decides: whether it can lead the cluster all the same, as while it has no hypervisor.
    :param rates: how many calls each caller may make; None: there is no limit.
    :param before_metrics: brings gauges up to date before they are read.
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
        """The items of a call. They end with the caller's token, when their VM moves to a tenant
        that is not the caller's, and when the node stops if they would go on for ever.
        """
        vm = self._vm(call)
        if call.accepted is not None:
            call.accepted()
        async with aclosing(items):
            while True:
                # Around each item alone: an item under way to the caller is not cut off.
                async with self.sessions.limit(call.principal, vm), self._limit(call):
                    item = await anext(items, None)
                if item is None:
                    return
                yield item

    def _vm(self, call: Call) -> VmRecord | None:
        """The VM that a stream is about, where its caller may lose it."""
        if not call.principal.tenants or call.method.service != "VmService":
            return None
        record = named(call, self.seen_by(call.principal).state).get(THING)
        return record if isinstance(record, VmRecord) else None

    def _limit(self, call: Call) -> AbstractAsyncContextManager[None]:
        return self.stopping.limit() if call.method.waits else nullcontext()

    def admit(self, call: Call) -> Request:
        """The stages that refuse. Who is denied is recorded, and whatever a host fails with that
        would become a member.

        The request id of the call in it is drawn where the caller gave none.
        """
        try:
            return self._admitted(call)
        except BlixardError as error:
            if error.code is Code.PERMISSION_DENIED or call.principal.kind == "enrolment":
                record_denied(self._core, call, error)
            raise

    def _admitted(self, call: Call) -> Request:
        """May the caller, is the request well-formed, is its id good."""
        if (request := respelled(call.request)) is not call.request:
            call = replace(call, request=request)
        core = self.seen_by(call.principal)
        if not self.judge.behind(core.state):  # else it is judged before anything is done for it
            self._judging.admit(core, call)
        validate.caller(call.caller)
        if (reason := self._readiness()) and not self._answers(call):
            raise BlixardError(Code.UNAVAILABLE, f"not ready: {reason}", retry_after=1.0)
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
        """Whether a call is answered before the node is ready: it may have to lead the others."""
        for_others = call.asked and call.method.where is Where.LEADER
        return call.method.key == HEALTH or (bool(for_others) and self._decides())

    def seen_by(self, principal: Principal) -> Core:
        """The parts of this node, with the state as a principal sees it."""
        if not principal.tenants:
            return self._core
        return self._scoped(principal.tenants)

    def _request_id(self, given: str) -> str:
        """A good id: drawn where none was given, refused where it is outside the window.

        One that is drawn here is new, whatever the clock was when the newest change was made: it
        is dated so that its result cannot count as forgotten.
        """
        now_ms, window_ms = self._core.now_ms(), self._core.state.result_window_ms
        from_ms = taken_from_ms(self._core.state, now_ms)
        if not given:
            return ids.new(max(now_ms, from_ms), self._core.random(ids.RANDOM_BYTES))
        issued_ms = ids.issued_at_ms(given)
        # By which of the clocks it is dated that may be right.
        ago_ms = [time_ms - issued_ms for time_ms in self._core.clocks.times_ms()]
        if issued_ms >= from_ms and any(-FUTURE_SLACK_MS <= ago <= window_ms for ago in ago_ms):
            return given
        if not self._core.clocks.certain:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"{given} is not of this time, by the clock of {self._core.node}: whether that is "
                "right is known when more voters have said what time it is",
                retry_after=1.0,
            )
        if issued_ms < now_ms - window_ms:
            raise invalid(
                "request_id",
                f"{given} is older than the {window_ms // 1000} s for which results are kept: "
                "whether it was carried out is not known any more; look, and draw a new id",
            )
        if issued_ms < from_ms:
            ahead_ms = self._core.state.clock_ms - now_ms
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the newest change is dated {ahead_ms // 1000} s ahead of this "
                "node's clock: one of the two is or was wrong. Results of ids as old as this one "
                "are forgotten; one that is drawn in "
                f"{(from_ms - issued_ms) // 1000 + 1} s is taken",
                field="request_id",
            )
        # Another node may have drawn it, and dated it as above.
        if issued_ms - max(now_ms, from_ms) > FUTURE_SLACK_MS:
            ahead_ms = issued_ms - now_ms
            raise invalid(
                "request_id",
                f"{given} claims to be issued in the future: the clock of who drew it is "
                f"{ahead_ms // 1000} s ahead of this node's",
            )
        return given

    async def _linearize(self, call: Call) -> None:
        """What is read or judged has everything in it that was acknowledged before the call."""
        if call.method.key not in WITHOUT_MAJORITY:
            await self._core.consensus.read_index()
        if self.judge.behind(self._core.state):
            await self.judge.prepare(self._core.state)

    def unix_principal(self, uid: int | None) -> Principal:
        """Whoever may open the socket."""
        return identity.from_unix_peer(uid, "" if uid is None else self._user_name(uid))

    def authenticate(self, bearer: str, *, counted: bool = True) -> Principal:
        """The principal of an API token or an enrolment token, which makes one call more.

        A wire asks once a call, before it reads or decodes more.
        """
        principal = self._principal(bearer)
        if counted:
            self._rates.spend(principal, time.monotonic())
        return principal

    def certified(self, certificate: bytes, *, counted: bool = True) -> Principal:
        """The principal of a caller's certificate (DER), which makes one call more."""
        shown = _caller_of(certificate)
        record = self._core.state.tokens.get(shown.id)
        principal = identity.from_certificate(shown, record, now_ms=self._core.now_ms())
        if counted:
            self._rates.spend(principal, time.monotonic())
        return principal

    def ticket(self, principal: Principal, method_key: str, name: str) -> str:
        """A ticket for the caller's token. What that may do is judged when the ticket is used."""
        if not principal.token:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "a ticket stands for a token: ask for it with one, over HTTPS",
            )
        until_ms = self._core.now_ms() + console_tickets.SECONDS * 1000
        nonce = self._core.random(console_tickets.NONCE_BYTES)
        return self._tickets.written(
            console_tickets.Ticket(principal.token, method_key, name, until_ms, nonce)
        )

    def redeem(self, ticket: str, method_key: str, name: str) -> Principal:
        """The principal of the token that a ticket stands for; asking for it was the call."""
        now_ms = self._core.now_ms()
        token = self._tickets.take(ticket, method_key, name, now_ms=now_ms)
        return identity.from_ticket(self._core.state.tokens.get(token), now_ms=now_ms)

    def _principal(self, bearer: str) -> Principal:
        if bearer.startswith(enrolment.PREFIX):
            shown = enrolment.parse(bearer)
            known = self._core.state.enrolments.get(shown.id)
            return identity.from_enrolment(shown, known, ca_sha256=self._core.ca_sha256)
        presented = tokens.parse(bearer)
        record = self._core.state.tokens.get(presented.id)
        return identity.from_token(presented, record, now_ms=self._core.now_ms())

    def observe(self, wire: str, method_key: str, code: str) -> None:
        """Record what was denied before the caller was known."""
        record_unauthenticated(self._core, wire, method_key, code)

    def readiness(self) -> str:
        """Why the daemon is not ready, or ''; it answers reads while its clock alone is wrong."""
        return self._readiness() or self._core.clocks.trouble

    async def metrics_text(self, principal: Principal) -> bytes:
        """The metrics in Prometheus text format."""
        right = policy.Permission.METRICS
        self.judge.check(self._core.state, principal, right, _CLUSTER, right.value)
        await self._before_metrics()
        return self._metrics.render()


def digest(call: Call, secrets: SecretBox) -> str:
    """What binds a request id to one request: method, caller and content.

    It is stored, so user-data goes in by its keyed fingerprint: the plain hash of a request
    that is known but for a password would let anybody try passwords.
    """
    request: Any = call.request
    if isinstance(request, JoinClusterRequest):
        # A repeated request is the same one some time later.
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
