"""Defines the call context, through which a handler authorizes and commits changes.

A handler changes the cluster state by proposing a command to the consensus log. The outcome of the
command is stored under the call's request ID, so that a retry gets the same result.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import msgspec
from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from blixard.aiokit.pacing import compute_in_bulk
from blixard.consensus.ports import OutcomeUnknown
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.model.tenant import stored
from blixard.model.vm import VmSpec
from blixard.reconcile.outcomes import raise_if_refused
from blixard.schema.methods import Method
from blixard.security.policy import Resource
from blixard.services.base.call import Call
from blixard.services.base.generated_values import with_generated_values
from blixard.services.base.node_context import NodeContext
from blixard.services.base.ownership import check_owner
from blixard.services.base.reserved_names import check_reserved_names
from blixard.services.base.resources import default_tenant, new_owner, policy_labels
from blixard.services.base.revisions import check_expectation
from blixard.state.access import quotas
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.placement import capacity
from blixard.state.results import find_outcome

CONFLICTS_MAX = 16
"""The maximum number of attempts that `commit` makes while concurrent changes conflict."""


UNKNOWN_OUTCOMES_MAX = 5
"""Maximum number of times a command is proposed while its outcome is unknown."""


class Decision(Struct, frozen=True, kw_only=True):
    """The change that a service wants to commit. `body` is None if nothing needs to change.

    `memo` is data that the handler needs for its reply. The data is stored with the command's
    outcome, so that a retried request gets the same reply.
    """

    body: c.Body | None
    memo: bytes = b""


class CallAuthorizer(Protocol):
    """The authorization checks that a handler can run; see `blixard.services.authorization`."""

    def admit(self, node_ctx: NodeContext, call: Call) -> None: ...
    def reauthorize(self, node_ctx: NodeContext, call: Call) -> None: ...
    def authorize_command(self, node_ctx: NodeContext, call: Call, body: c.Body) -> None: ...

    def may_exempt(self, node_ctx: NodeContext, call: Call) -> bool: ...
    def authorize_new_vm(self, node_ctx: NodeContext, call: Call, vm: Resource) -> None: ...
    def is_permitted(
        self, node_ctx: NodeContext, call: Call, action: str, resource: Resource
    ) -> bool: ...

    def is_forbidden(
        self, node_ctx: NodeContext, call: Call, action: str, resource: Resource
    ) -> bool: ...


class CallContext(Struct, frozen=True, kw_only=True):
    """The context of one call. The state in `node_ctx` shows only the caller's tenants.

    `digest` returns a hash of the request, which detects a different request that reuses the
    request ID. The hash is computed only when needed, and is empty for methods that do not change
    the replicated state. `warnings` collects the capacity warnings caused by the call's commands.
    """

    node_ctx: NodeContext
    call: Call
    digest: Callable[[], str]
    authorizer: CallAuthorizer
    warnings: list[str] = msgspec.field(default_factory=list)

    def reauthorize(self) -> None:
        """Authorize the call and check its tenant again, because the state may have changed."""
        self.authorizer.reauthorize(self.node_ctx, self.call)
        check_owner(self.call, self.node_ctx.state)

    def denial(self, method: Method, request: Value) -> BlixardError | None:
        """Return the authorization error that the caller would get for `method`, or None.

        `method` is not called, and a denial is not recorded in the audit log.
        """
        call = replace(self.call, method=method, request=request, backups=None)
        try:
            self.authorizer.admit(self.node_ctx, call)
        except BlixardError as error:
            return error
        return None

    def is_forbidden(self, action: str, resource: Resource) -> bool:
        """Return whether a policy forbids the caller to use a method on a resource."""
        return self.authorizer.is_forbidden(self.node_ctx, self.call, action, resource)

    def authorize_new_vm(self, spec: VmSpec) -> None:
        """Authorize the creation of a VM on this node. Call this before copying the VM's disk."""
        tenant, labels = self.new_vm_owner(), policy_labels(spec.labels)
        vm = Resource(
            kind="vm", name=spec.name, tenant=tenant, node=self.node_ctx.node, labels=labels
        )
        self.authorizer.authorize_new_vm(self.node_ctx, self.call, vm)

    def stored_outcome(self) -> Outcome | None:
        """Return the stored outcome if this request ID was already applied, otherwise None.

        :raises BlixardError: the stored error, or an error if a different request used the ID.
        """
        state, request_id = self.node_ctx.state, self.call.request_id
        if request_id not in state.results:
            return None
        outcome = find_outcome(state, request_id, self.digest())
        return None if outcome is None else self._check_outcome(outcome)

    async def commit(
        self, decide: Callable[[ClusterState], Decision], *, is_slow: bool = False
    ) -> Outcome | None:
        """Build a command with `decide` from the newest state, and propose the command.

        If a concurrent change conflicts with the command, both steps are repeated. Return None if
        nothing needed to change. In that case nothing is stored: the request ID stays unused, and a
        retry is evaluated against the state at that time.

        :param is_slow: run `decide`, which must be pure, outside the event loop.
        :raises BlixardError: the error from `decide`, or the reason the command was rejected.
        """
        for _ in range(CONFLICTS_MAX):
            # Check on every attempt: a concurrent duplicate of this call may have committed.
            if (earlier_outcome := self.stored_outcome()) is not None:
                return earlier_outcome
            self.reauthorize()
            check_expectation(self.call.request, self.node_ctx.state)
            pending, state = self.node_ctx.pending_placements, self.node_ctx.state
            if is_slow:
                decision = await compute_in_bulk(pending.copy().decide_with_pending, decide, state)
                self.reauthorize()
            else:
                decision = pending.decide_with_pending(decide, state)
            if decision.body is None:
                return None
            outcome = await self._propose(decision)
            if outcome.code is not Code.CONFLICT:
                return self._check_outcome(outcome)
        raise BlixardError(
            Code.CONFLICT,
            f"the request conflicted with concurrent changes {CONFLICTS_MAX} times: try again",
            retry_after=1.0,
        )

    def dry_run(
        self, *bodies: c.Body | None, planned_on: ClusterState | None = None
    ) -> ClusterState:
        """Apply commands to a copy of the state, so that a dry run fails as the real call would.

        :param planned_on: the state to copy, if the plan took so long that newer states exist.
        :returns: the resulting state, with the resources of all tenants.
        :raises BlixardError: the reason a command would be rejected.
        """
        check_expectation(self.call.request, self.node_ctx.state)
        state = initial = planned_on or self.node_ctx.state_machine.state
        for body in bodies:
            if body is not None:
                command = self._build_command(Decision(body=body), body)
                # Clear the request ID after the first command, because `apply` would treat a
                # command with the same ID as a retry and skip it.
                if state is not initial:
                    command = replace(command, request_id="", digest="")
                before = state
                state, outcome = apply(state, command)
                self._check_outcome(outcome)
                self._add_capacity_warnings(before, state, command.body)
        return state

    async def commit_preliminary(self, body: c.Body) -> None:
        """Commit a command that precedes the call's main command, such as an audit note.

        The outcome is not stored under the request ID, which stays free for the main command.

        :raises BlixardError: if the command is rejected; the handler must then stop.
        """
        command = replace(self._build_command(Decision(body=body), body), request_id="", digest="")
        outcome = await self.node_ctx.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        raise_if_refused(outcome)

    def _check_outcome(self, outcome: Outcome) -> Outcome:
        """Return a successful outcome, or raise the error of a failed outcome.

        The error reveals no details about the resources of other tenants. If another tenant uses
        the requested name, the error says only that the name is taken. The usual error would be
        confusing, because it mentions a VM that the caller cannot find.
        """
        if outcome.reason == Reason.NAME_IN_USE and self.call.principal.tenants:
            name, state = outcome.key, self.node_ctx.state
            if state.vm(name) is None and name not in state.volumes:
                message = (
                    f"the name {name} is already in use: names are unique across the cluster, so "
                    "choose another name"
                )
                raise BlixardError(
                    Code.ALREADY_EXISTS,
                    message,
                    field=outcome.field,
                    reason=Reason.NAME_UNAVAILABLE,
                )
        if self.call.principal.tenants and outcome.code is Code.RESOURCE_EXHAUSTED:
            outcome = replace(outcome, message=capacity.redact_usage(outcome.message))
        if outcome.code is Code.RESOURCE_EXHAUSTED and " more requested" in outcome.message:
            # The state stores a quota's refusal, so only the reply can get the remedy.
            remedy = "Request less, or ask an administrator for a higher quota"
            outcome = replace(outcome, message=f"{outcome.message}. {remedy}")
        return raise_if_refused(outcome)

    async def _propose(self, decision: Decision) -> Outcome:
        assert decision.body is not None
        before, command = (
            self.node_ctx.state_machine.state,
            self._build_command(decision, decision.body),
        )
        try:
            quotas.check(self.node_ctx.state_machine.state, command.body, command.level)
        except Refused as refused:
            self._check_outcome(refused.outcome)
        with self.node_ctx.pending_placements.track(before, command.body):
            async with self.node_ctx.proposal_slots:
                return await self._propose_with_retries(command, before)

    async def _propose_with_retries(self, proposal: c.Command, before: ClusterState) -> Outcome:
        command = c.encode(proposal)
        attempts_left = UNKNOWN_OUTCOMES_MAX if self.call.request_id else 1
        while True:
            try:
                outcome = await self.node_ctx.consensus.propose(command)
            except OutcomeUnknown:
                # Retrying with the same ID is safe: if the first proposal was applied, `apply`
                # returns its stored result.
                attempts_left -= 1
                if not attempts_left:
                    raise
            else:
                assert isinstance(outcome, Outcome)
                if outcome.code is None:
                    self._add_capacity_warnings(
                        before, self.node_ctx.state_machine.state, proposal.body
                    )
                return outcome

    def _add_capacity_warnings(
        self, before: ClusterState, after: ClusterState, body: c.Body
    ) -> None:
        warnings = capacity.warnings(before, after, body)
        self.warnings.extend(
            map(capacity.redact_usage, warnings) if self.call.principal.tenants else warnings
        )

    def _build_command(self, decision: Decision, body: c.Body) -> c.Command:
        state = self.node_ctx.state_machine.state
        age_ms, seen_age_ms = self.node_ctx.clocks.command_ages(state)
        body = self._assign_tenants(
            with_generated_values(body, self.node_ctx.secrets, self.node_ctx.random)
        )
        self.authorizer.authorize_command(self.node_ctx, self.call, body)
        if self.call.principal.tenants:
            check_reserved_names(state, body)
        return c.Command(
            level=state.level,
            at_ms=self.node_ctx.now_ms(),
            proposer=self.node_ctx.node,
            body=body,
            principal=self.call.principal.describe(),
            request_id=self.call.request_id,
            digest=self.digest(),
            memo=decision.memo,
            caller=self.call.caller,
            method=self.call.method.key,
            age_ms=age_ms,
            seen_age_ms=seen_age_ms,
            address=self.call.address or UNSET,
        )

    def _assign_tenants(self, body: c.Body) -> c.Body:
        """Return the command with each new resource assigned to its tenant."""
        if not isinstance(body, c.CreateVm | c.ImportVm | c.CreateVolume):
            return body
        if isinstance(body, c.ImportVm) and body.vm.restoring and body.vm.restoring.backup:
            return body  # the backup determines the tenant
        if (
            isinstance(body, c.CreateVm)
            and body.vm.clone_of is not UNSET
            and not self._requested_tenant
        ):
            # A clone inherits the tenant of its source VM.
            tenant = self.node_ctx.state.vms[body.vm.clone_of].tenant
        else:
            tenant = self.new_owner()
        if tenant is UNSET:
            return body
        if isinstance(body, c.CreateVolume):
            return replace(body, volume=replace(body.volume, tenant=tenant))
        body = replace(body, vm=replace(body.vm, tenant=tenant))
        if isinstance(body, c.ImportVm):
            return replace(body, image=replace(body.image, tenant=tenant))
        return body

    @property
    def _requested_tenant(self) -> str:
        """The tenant named in the request, or ''."""
        requested: str = getattr(self.call.request, "tenant", "")
        return requested

    def new_owner(self) -> str | UnsetType:
        """Return the tenant to store in a new resource's record; UNSET for the default tenant.

        :raises BlixardError: if the caller must name a tenant.
        """
        return stored(new_owner(self.call.principal, self._requested_tenant))

    def new_vm_owner(self, clone_of: str = "") -> str:
        """Return the tenant of a new VM.

        Return '' if the VM is a clone that inherits its source's tenant, or if the caller has
        several tenants and named none.
        """
        return self._requested_tenant or ("" if clone_of else default_tenant(self.call.principal))
