"""Defines the node context and the call context, through which handlers commit changes."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Protocol

import msgspec
from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from blixard.backups.stores import Stores
from blixard.consensus.ports import Consensus, OutcomeUnknown
from blixard.consensus.raft.membership import Membership
from blixard.hypervisor.contract.adoption import Adopting
from blixard.hypervisor.contract.agent import GuestAgents
from blixard.hypervisor.contract.backend import ConsoleStream, Proceed
from blixard.hypervisor.contract.checkpoints import Checkpoints
from blixard.hypervisor.contract.display import DisplayStream
from blixard.hypervisor.host.layout import Layout
from blixard.images.ports import ImageMover
from blixard.images.remote.fetch import Fetcher
from blixard.images.store import ImageStore
from blixard.model import command as c
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.operation import OperationRecord
from blixard.model.record import Outcome, VmRecord
from blixard.model.requests import TransportStatusReply
from blixard.model.tenant import stored
from blixard.model.vm import VmSpec
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.reconcile.images.replicas import ImageCopies
from blixard.security.audit.trail import Trail
from blixard.security.issuing import Issuer
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.security.policy import Resource
from blixard.security.secretbox import SecretBox
from blixard.services.base.call import Call
from blixard.services.base.generated_values import drawn
from blixard.services.base.image_health import ImageHealth
from blixard.services.base.pending_placements import Coming
from blixard.services.base.resources import home, labels_of, new_owner
from blixard.state import feature_levels
from blixard.state.access import quotas
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from blixard.state.machine import StateMachine
from blixard.state.outcome import Refused
from blixard.state.placement import capacity
from blixard.state.results import recorded
from blixard.state.scope import Scope

CONFLICTS_MAX = 16
"""Maximum number of attempts at a conflicting decision before the caller must retry."""


UNKNOWN_MAX = 5
"""Maximum number of times a command is proposed while its outcome is unknown."""


_TAKEN = re.compile(r"(?:VM|volume) (\S+) (?:exists|is being deleted)\b")
"""Matches the error of `apply` for a name in use.

`apply` sees all tenants, and its messages are part of the state, so they are reworded here.
"""


class OpenConsole(Protocol):
    """Opens the console of a local VM; see `Backend.console`."""

    async def __call__(self, uuid: str, *, force: bool) -> ConsoleStream: ...


class ExportDisk(Protocol):
    """Writes the disk of a local VM to an open file; see `Backend.export_disk`."""

    async def __call__(self, uuid: str, fd: int, proceed: Proceed) -> ImageFormat | None: ...


class Moves(Protocol):
    """Switches this node to another cluster. The node then rejects changes and restarts."""

    async def enter(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Join the cluster at these addresses with an enrolment token; return the new identity."""
        ...

    async def leave(self) -> None:
        """Leave the cluster and start a new single-node cluster."""
        ...


class Certificates(Protocol):
    """The certificate of this node."""

    @property
    def held(self) -> NodeCredentials:
        """The credentials that the node currently presents."""
        ...

    async def renew(self) -> NodeCredentials:
        """Obtain a new certificate and start using it. :raises BlixardError: if renewal fails."""
        ...


class Ask(Protocol):
    """Sends a request, as this node, to the node that the request concerns."""

    async def __call__(self, node: str, request: Value) -> Value:
        """Return the reply. :raises BlixardError: the node's error; UNAVAILABLE if unreachable."""
        ...


class LookBack(Protocol):
    """Checks that the host with a given certificate is reachable at an address."""

    async def __call__(self, address: str, sha256: str) -> str:
        """Return the reason why the host is unreachable, or '' if it is reachable."""
        ...


@dataclass(frozen=True, kw_only=True)
class Core:
    """The node context: the components of a node that services use.

    `now_ms` returns Unix time, according to the best estimate of `clocks`. `random` returns random
    bytes. `incarnation` is the cluster's incarnation according to this node's log.

    `guests` and `adopting` return hypervisor interfaces, and raise UNAVAILABLE while the hypervisor
    is unavailable. `membership` is None if the consensus engine does not manage membership.
    """

    node: str
    version: str
    consensus: Consensus
    membership: Membership | None
    machine: StateMachine
    images: ImageStore
    fetcher: Fetcher
    files: Layout
    import_dirs: tuple[Path, ...]
    stop_timeout_seconds: int
    ca_sha256: str
    secrets: SecretBox
    issuer: Issuer
    incarnation: int
    audit: Trail
    now_ms: Callable[[], int]
    clocks: Clocks
    random: Callable[[int], bytes]
    console: OpenConsole
    image_health: ImageHealth
    guests: Callable[[], GuestAgents]
    display: Callable[[str], Awaitable[DisplayStream]]
    """Opens the display of a local VM; see `Backend.display`."""
    export_disk: ExportDisk
    adopting: Callable[[], Adopting]
    moves: Moves
    look_back: LookBack
    certificates: Certificates
    transports: Callable[[], TransportStatusReply]
    """Reports the transports that this node uses to call other nodes."""
    copies: ImageCopies
    mover: Callable[[], ImageMover]
    """Returns the component that fetches images from other nodes."""
    ask: Ask
    locate: Callable[[int, str], None]
    """Tells this node to try an address for the node with the given number."""
    start_alone: Callable[[VmRecord, str], Awaitable[None]]
    """Starts a local VM without quorum. The string names the caller, for the audit log."""
    why_not_live: Callable[[str], Awaitable[str]]
    """Returns why a local VM cannot be live-migrated; see `Migrating.why_not_live`."""
    end_guest: Callable[[str], Awaitable[None]]
    """Powers off the guest of the local VM with the given UUID."""
    admit_guest: Callable[[OperationRecord], Awaitable[bytes]]
    """Admits an incoming migration and returns the connection details for its source."""
    backups: Stores
    checkpoints: Callable[[], Checkpoints]
    coming: Coming = field(default_factory=Coming)
    """Placements that are proposed but not yet applied, which the scheduler must count."""

    @property
    def state(self) -> ClusterState:
        """The newest applied state."""
        return self.machine.state

    def vm_directory(self, uuid: str) -> Path:
        """Return the directory that holds the files of a local VM."""
        return self.files.vm(uuid).directory

    def console_log(self, uuid: str) -> Path:
        """Return the path of a local VM's serial console log."""
        return self.files.vm(uuid).console_log

    def vm(self, name: str) -> VmRecord:
        """Return the VM with the given name. :raises BlixardError: NOT_FOUND."""
        record = self.state.vm(name)
        if record is None:
            raise BlixardError(Code.NOT_FOUND, f"there is no VM {name}", field="name")
        return record


@dataclass(frozen=True, kw_only=True)
class ScopedCore(Core):
    """A node context whose state contains only the resources visible to certain tenants."""

    scope: Scope

    @property
    def state(self) -> ClusterState:
        """The newest applied state, as these tenants see it."""
        return self.scope.of(self.machine.state)

    @classmethod
    def over(cls, core: Core, tenants: tuple[str, ...]) -> ScopedCore:
        """Return a context that shares the components of `core` and is scoped to `tenants`."""
        return cls(
            **{component.name: getattr(core, component.name) for component in fields(core)},
            scope=Scope(tenants),
        )


class Decision(Struct, frozen=True, kw_only=True):
    """The change that a service wants to commit. `body` is None if nothing needs to change.

    `memo` is stored with the result, so that a retried request gets the same reply.
    """

    body: c.Body | None
    memo: bytes = b""


class Judging(Protocol):
    """The authorization checks that a handler can run; see `blixard.services.authorization`."""

    def again(self, core: Core, call: Call) -> None: ...
    def change(self, core: Core, call: Call, body: c.Body) -> None: ...
    def new_vm(self, core: Core, call: Call, vm: Resource) -> None: ...
    def forbidden(self, core: Core, call: Call, action: str, resource: Resource) -> bool: ...


class Request(Struct, frozen=True, kw_only=True):
    """The context of one call. The state in `core` is scoped to the caller's tenants.

    `digest` returns the hash that binds the request ID to the request. It is computed only when
    needed, and is empty for methods that do not change the replicated state.
    `warnings` collects the capacity warnings caused by the call's commands.
    """

    core: Core
    call: Call
    digest: Callable[[], str]
    judging: Judging
    warnings: list[str] = msgspec.field(default_factory=list)

    def judge(self) -> None:
        """Authorize the call again, because the state may have changed."""
        self.judging.again(self.core, self.call)

    def forbidden(self, action: str, resource: Resource) -> bool:
        """Return whether a policy forbids the caller to use a method on a resource."""
        return self.judging.forbidden(self.core, self.call, action, resource)

    def judge_new_vm(self, spec: VmSpec) -> None:
        """Authorize the creation of a VM on this node, before its disk is transferred."""
        tenant, labels = self.owner_of_new(), labels_of(spec.labels)
        vm = Resource(kind="vm", name=spec.name, tenant=tenant, node=self.core.node, labels=labels)
        self.judging.new_vm(self.core, self.call, vm)

    def repeated(self) -> Outcome | None:
        """Return the stored outcome if this request ID was already applied, otherwise None.

        :raises BlixardError: the stored error, or an error if a different request used the ID.
        """
        state, request_id = self.core.state, self.call.request_id
        if request_id not in state.results:
            return None
        outcome = recorded(state, request_id, self.digest())
        return None if outcome is None else self._accepted(outcome)

    async def commit(self, decide: Callable[[ClusterState], Decision]) -> Outcome | None:
        """Decide on the newest state and propose the command, retrying after conflicts.

        Return None if nothing needed to change. In that case nothing is stored: the request ID
        stays unused, and a retry is evaluated against the state at that time.

        :raises BlixardError: the error from `decide`, or the reason the command was rejected.
        """
        for _ in range(CONFLICTS_MAX):
            # Check on every attempt: a concurrent duplicate of this call may have committed.
            if (known := self.repeated()) is not None:
                return known
            self.judge()
            decision = self.core.coming.decided(decide, self.core.state)
            if decision.body is None:
                return None
            outcome = await self._propose(decision)
            if outcome.code is not Code.CONFLICT:
                return self._accepted(outcome)
        raise BlixardError(
            Code.CONFLICT,
            f"the state changed {CONFLICTS_MAX} times while this was decided: try again",
            retry_after=1.0,
        )

    def rehearse(self, *bodies: c.Body | None) -> ClusterState:
        """Apply commands to a copy of the state, so that a dry run fails as the real call would.

        :returns: the resulting state, with the resources of all tenants.
        :raises BlixardError: the reason a command would be rejected.
        """
        state = initial = self.core.machine.state
        for body in bodies:
            if body is not None:
                command = self._command(Decision(body=body), body)
                if state is not initial:  # `apply` would treat a reused ID as a retry
                    command = replace(command, request_id="", digest="")
                before = state
                state, outcome = apply(state, command)
                self._accepted(outcome)
                self._warn(before, state, command.body)
        return state

    async def note(self, body: c.Body) -> None:
        """Commit a preliminary command that is not stored as the result of the request ID.

        :raises BlixardError: if the command is rejected; the handler must then stop.
        """
        command = replace(self._command(Decision(body=body), body), request_id="", digest="")
        outcome = await self.core.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        accepted(outcome)

    def _accepted(self, outcome: Outcome) -> Outcome:
        """Check an outcome like `accepted`, but hide details about other tenants' resources.

        If another tenant uses a name, the error says only that the name is taken. Mentioning a VM
        that the caller cannot find would be confusing.
        """
        taken = _TAKEN.match(outcome.message) if outcome.code is Code.ALREADY_EXISTS else None
        if taken and self.call.principal.tenants:
            name, state = taken[1], self.core.state
            if state.vm(name) is None and name not in state.volumes:
                why = f"the name {name} is taken: names are the whole cluster's, choose another"
                raise BlixardError(Code.ALREADY_EXISTS, why, field=outcome.field)
        if self.call.principal.tenants and outcome.code is Code.RESOURCE_EXHAUSTED:
            outcome = replace(outcome, message=capacity.quiet(outcome.message))
        return accepted(outcome)

    async def _propose(self, decision: Decision) -> Outcome:
        assert decision.body is not None
        before, made = self.core.machine.state, self._command(decision, decision.body)
        try:
            quotas.check(self.core.machine.state, made.body, made.level)
        except Refused as refused:
            accepted(refused.outcome)
        with self.core.coming.counted(before, made.body):
            return await self._carried_out(made, before)

    async def _carried_out(self, made: c.Command, before: ClusterState) -> Outcome:
        command = c.encode(made)
        left = UNKNOWN_MAX if self.call.request_id else 1
        while True:
            try:
                outcome = await self.core.consensus.propose(command)
            except OutcomeUnknown:
                # Retrying with the same ID is safe: if the first proposal was applied, `apply`
                # returns its stored result.
                left -= 1
                if not left:
                    raise
            else:
                assert isinstance(outcome, Outcome)
                if outcome.code is None:
                    self._warn(before, self.core.machine.state, made.body)
                return outcome

    def _warn(self, before: ClusterState, after: ClusterState, body: c.Body) -> None:
        found = capacity.warnings(before, after, body)
        self.warnings.extend(map(capacity.quiet, found) if self.call.principal.tenants else found)

    def _command(self, decision: Decision, body: c.Body) -> c.Command:
        state = self.core.machine.state
        age_ms, seen_age_ms = self.core.clocks.ages(state, state.level)
        body = self._owned(drawn(body, self.core.secrets, self.core.random))
        self.judging.change(self.core, self.call, body)
        return c.Command(
            level=state.level,
            at_ms=self.core.now_ms(),
            proposer=self.core.node,
            body=body,
            principal=self.call.principal.describe(),
            request_id=self.call.request_id,
            digest=self.digest(),
            memo=decision.memo,
            caller=self.call.caller,
            method=self.call.method.key,
            age_ms=age_ms,
            seen_age_ms=seen_age_ms,
            address=(self.call.address or UNSET)
            if state.level >= c.CALLER_ADDRESS_LEVEL
            else UNSET,
        )

    def _owned(self, body: c.Body) -> c.Body:
        """Return the command with each new resource assigned to its tenant."""
        self.check_level(COMMANDS[type(body)].level)
        if not isinstance(body, c.CreateVm | c.ImportVm | c.CreateVolume):
            return body
        if isinstance(body, c.ImportVm) and body.vm.restoring is not UNSET:
            return body  # the backup determines the tenant
        if isinstance(body, c.CreateVm) and body.vm.clone_of is not UNSET and not self._asked:
            tenant = self.core.state.vms[body.vm.clone_of].tenant  # inherited from the source VM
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
    def _asked(self) -> str:
        """The tenant named in the request, or ''."""
        named: str = getattr(self.call.request, "tenant", "")
        return named

    def new_owner(self) -> str | UnsetType:
        """Return the tenant of a new resource, in the form that records store.

        :raises BlixardError: if the caller must name a tenant, or a node does not support tenants.
        """
        tenant = stored(new_owner(self.call.principal, self._asked))
        if tenant is not UNSET:
            self.check_level(c.TENANTS_LEVEL)
        return tenant

    def owner_of_new(self, clone_of: str = "") -> str:
        """Return the tenant of a new VM; '' if inherited from a clone's source or ambiguous."""
        return self._asked or ("" if clone_of else home(self.call.principal))

    def check_level(self, level: int) -> None:
        """Raise FAILED_PRECONDITION unless all nodes support the feature level."""
        if reason := feature_levels.why_not_yet(self.core.state, level):
            raise BlixardError(Code.FAILED_PRECONDITION, reason)


def accepted(outcome: Outcome) -> Outcome:
    """Return the outcome of a successful command. :raises BlixardError: if it was rejected."""
    if outcome.code is not None:
        raise BlixardError(outcome.code, outcome.message, field=outcome.field)
    return outcome
