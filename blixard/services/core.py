"""What every service works with, and the way to a committed change."""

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
from blixard.reconcile.clocks import Clocks
from blixard.reconcile.image_copies import ImageCopies
from blixard.security.audit.trail import Trail
from blixard.security.issuing import Issuer
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.security.policy import Resource
from blixard.security.secretbox import SecretBox
from blixard.services.about import home, labels_of, new_owner
from blixard.services.call import Call
from blixard.services.coming import Coming
from blixard.services.drawing import drawn
from blixard.services.image_health import ImageHealth
from blixard.state import capacity, levels, quotas
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from blixard.state.machine import StateMachine
from blixard.state.outcome import Refused
from blixard.state.results import recorded
from blixard.state.scope import Scope
from blixard.vm.adopting import Adopting
from blixard.vm.agent import GuestAgents
from blixard.vm.backend import ConsoleStream, Proceed
from blixard.vm.checkpoints import Checkpoints
from blixard.vm.display import DisplayStream
from blixard.vm.layout import Layout

CONFLICTS_MAX = 16
"""How often a decision is taken again before the caller is told to come back."""


UNKNOWN_MAX = 5
"""How often a command is proposed of which it is not known whether it was carried out."""


_TAKEN = re.compile(r"(?:VM|volume) (\S+) (?:exists|is being deleted)\b")
"""How `apply` refuses a name. It sees all tenants, and its words are part of the state."""


class OpenConsole(Protocol):
    """Opens the console of a VM of this node; as Backend.console."""

    async def __call__(self, uuid: str, *, force: bool) -> ConsoleStream: ...


class ExportDisk(Protocol):
    """Writes the disk of a VM of this node to an open file; as Backend.export_disk."""

    async def __call__(self, uuid: str, fd: int, proceed: Proceed) -> ImageFormat | None: ...


class Moves(Protocol):
    """Has this node change its cluster. It refuses changes from then on, and starts anew."""

    async def enter(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Join the cluster of the members at these addresses, by an enrolment token: as who."""
        ...

    async def leave(self) -> None:
        """Begin a cluster of its own."""
        ...


class Certificates(Protocol):
    """The certificate of this node."""

    @property
    def held(self) -> NodeCredentials:
        """What it shows now."""
        ...

    async def renew(self) -> NodeCredentials:
        """Have it show a new one from now on. :raises BlixardError: why there is none."""
        ...


class Ask(Protocol):
    """Has another node answer a request, as this one, which is what it is asked about."""

    async def __call__(self, node: str, request: Value) -> Value:
        """The reply. :raises BlixardError: the node's, and UNAVAILABLE where it says nothing."""
        ...


class LookBack(Protocol):
    """Looks whether the host that shows a certificate answers at an address."""

    async def __call__(self, address: str, sha256: str) -> str:
        """Why not, in words; '' where it does."""
        ...


@dataclass(frozen=True, kw_only=True)
class Core:
    """The parts of one node that services use. `now_ms` is Unix time, as far as `clocks` know it;
    `random` draws bytes.

    `incarnation` is the cluster's, as in this member's log.

    `guests` and `adopting` give the hypervisor; they raise UNAVAILABLE while there is none.
    `membership` is None where the engine keeps no members of its own.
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
    """Opens the display of a VM of this node; as Backend.display."""
    export_disk: ExportDisk
    adopting: Callable[[], Adopting]
    moves: Moves
    look_back: LookBack
    certificates: Certificates
    transports: Callable[[], TransportStatusReply]
    """How this node calls the other members."""
    copies: ImageCopies
    mover: Callable[[], ImageMover]
    """What brings images here from other nodes."""
    ask: Ask
    locate: Callable[[int, str], None]
    """Has this node look for a member, by its number, at an address."""
    start_alone: Callable[[VmRecord, str], Awaitable[None]]
    """Starts a VM of this node without the cluster; hears who wanted it, for the audit log."""
    why_not_live: Callable[[str], Awaitable[str]]
    """Why the guest of a VM of this node cannot move while it runs; as Migrating.why_not_live."""
    end_guest: Callable[[str], Awaitable[None]]
    """Takes the power away from the guest of a VM of this node, by its UUID."""
    admit_guest: Callable[[OperationRecord], Awaitable[bytes]]
    """Lets the guest of an operation come here: what its source needs to know for that."""
    backups: Stores
    checkpoints: Callable[[], Checkpoints]
    coming: Coming = field(default_factory=Coming)
    """What is on its way into the state, for who places VMs."""

    @property
    def state(self) -> ClusterState:
        """The newest applied state."""
        return self.machine.state

    def vm_directory(self, uuid: str) -> Path:
        """Where the files of a VM of this node lie."""
        return self.files.vm(uuid).directory

    def console_log(self, uuid: str) -> Path:
        """The serial console's log of a VM of this node."""
        return self.files.vm(uuid).console_log

    def vm(self, name: str) -> VmRecord:
        """The VM of that name. :raises BlixardError: NOT_FOUND."""
        record = self.state.vm(name)
        if record is None:
            raise BlixardError(Code.NOT_FOUND, f"there is no VM {name}", field="name")
        return record


@dataclass(frozen=True, kw_only=True)
class ScopedCore(Core):
    """The parts of a node for who may act for some tenants alone: the state has theirs alone."""

    scope: Scope

    @property
    def state(self) -> ClusterState:
        """The newest applied state, as these tenants see it."""
        return self.scope.of(self.machine.state)

    @classmethod
    def over(cls, core: Core, tenants: tuple[str, ...]) -> ScopedCore:
        """The same parts."""
        return cls(
            **{one.name: getattr(core, one.name) for one in fields(core)}, scope=Scope(tenants)
        )


class Decision(Struct, frozen=True, kw_only=True):
    """What a service wants committed; `body` None means that nothing has to change.

    `memo` is kept with the result, so that a repeated request is answered as the first was.
    """

    body: c.Body | None
    memo: bytes = b""


class Judging(Protocol):
    """Asks whether the caller may; see services.judging."""

    def again(self, core: Core, call: Call) -> None: ...
    def change(self, core: Core, call: Call, body: c.Body) -> None: ...
    def new_vm(self, core: Core, call: Call, vm: Resource) -> None: ...
    def forbidden(self, core: Core, call: Call, action: str, resource: Resource) -> bool: ...


class Request(Struct, frozen=True, kw_only=True):
    """One call on its way through a service; `core` has the state as the caller sees it.

    `digest` binds its id to it, and is not made for a call that changes nothing.
    `warnings` say what its commands took of a node that it does not have.
    """

    core: Core
    call: Call
    digest: Callable[[], str]
    judging: Judging
    warnings: list[str] = msgspec.field(default_factory=list)

    def judge(self) -> None:
        """Ask again whether the caller may, now that the state may have moved."""
        self.judging.again(self.core, self.call)

    def forbidden(self, action: str, resource: Resource) -> bool:
        """Whether a policy forbids the caller a method on a resource."""
        return self.judging.forbidden(self.core, self.call, action, resource)

    def judge_new_vm(self, spec: VmSpec) -> None:
        """Ask whether the caller may have a new VM on this node, before its disk is brought."""
        tenant, labels = self.owner_of_new(), labels_of(spec.labels)
        vm = Resource(kind="vm", name=spec.name, tenant=tenant, node=self.core.node, labels=labels)
        self.judging.new_vm(self.core, self.call, vm)

    def repeated(self) -> Outcome | None:
        """The outcome of this request id if it was carried out before.

        :raises BlixardError: the refusal that was recorded, or that the id was used for
            another request.
        """
        state, request_id = self.core.state, self.call.request_id
        if request_id not in state.results:
            return None
        outcome = recorded(state, request_id, self.digest())
        return None if outcome is None else self._accepted(outcome)

    async def commit(self, decide: Callable[[ClusterState], Decision]) -> Outcome | None:
        """Decide on the newest state and propose, again while the state moves underneath.

        Returns None where nothing had to change. That leaves no trace: the id was not used up,
        and a repeat of the call is judged on the state it finds.

        :raises BlixardError: what `decide` raised, or why the command was refused.
        """
        for _ in range(CONFLICTS_MAX):
            # Each time: the same call may have come twice, and the other one been first.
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
        """Apply decisions to a copy of the state: a dry run is refused as the call would be.

        :returns: the copy, with the things of all tenants.
        :raises BlixardError: why a command would be refused.
        """
        state = whole = self.core.machine.state
        for body in bodies:
            if body is not None:
                command = self._command(Decision(body=body), body)
                if state is not whole:  # a repeat of the id would not be judged
                    command = replace(command, request_id="", digest="")
                before = state
                state, outcome = apply(state, command)
                self._accepted(outcome)
                self._warn(before, state, command.body)
        return state

    async def note(self, body: c.Body) -> None:
        """Commit what comes before the call's own doing, and is not its result.

        :raises BlixardError: why it was refused; then the rest must not be done.
        """
        command = replace(self._command(Decision(body=body), body), request_id="", digest="")
        outcome = await self.core.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        accepted(outcome)

    def _accepted(self, outcome: Outcome) -> Outcome:
        """As `accepted`. Of a name that only others have, no more is said than that it is taken: to
        hear of a VM, and then that there is none, helps nobody.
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
                # The same id makes it safe: where the first one was carried out, `apply` answers
                # the second with its result.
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
        """The body with what is new in it given to its tenant."""
        self.check_level(COMMANDS[type(body)].level)
        if not isinstance(body, c.CreateVm | c.ImportVm | c.CreateVolume):
            return body
        if isinstance(body, c.ImportVm) and body.vm.restoring is not UNSET:
            return body  # whose it is follows from its backup
        if isinstance(body, c.CreateVm) and body.vm.clone_of is not UNSET and not self._asked:
            tenant = self.core.state.vms[body.vm.clone_of].tenant  # as the VM that it is a copy of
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
        """The tenant that the caller names; '' where it names none."""
        named: str = getattr(self.call.request, "tenant", "")
        return named

    def new_owner(self) -> str | UnsetType:
        """Whose a new thing is, as records have it.

        :raises BlixardError: where the caller must say it, or a member does not know of tenants.
        """
        tenant = stored(new_owner(self.call.principal, self._asked))
        if tenant is not UNSET:
            self.check_level(c.TENANTS_LEVEL)
        return tenant

    def owner_of_new(self, clone_of: str = "") -> str:
        """Whose a new VM will be; '' where that follows from its source, or is not clear."""
        return self._asked or ("" if clone_of else home(self.call.principal))

    def check_level(self, level: int) -> None:
        """:raises BlixardError: FAILED_PRECONDITION where a member does not know that level."""
        if reason := levels.why_not_yet(self.core.state, level):
            raise BlixardError(Code.FAILED_PRECONDITION, reason)


def accepted(outcome: Outcome) -> Outcome:
    """The outcome, if the command was carried out. :raises BlixardError: its refusal."""
    if outcome.code is not None:
        raise BlixardError(outcome.code, outcome.message, field=outcome.field)
    return outcome
