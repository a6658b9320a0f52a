"""Clients that call the real services, and nodes that report the state of VMs.

A client retries with the same request ID, on any node, until it knows the outcome.
"""

from __future__ import annotations

from random import Random

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Placing
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, Outcome, VmRecord, VmReport
from blixard.model.syntax import request_id as ids
from blixard.model.vm import Power, VmSpec, VmState
from blixard.schema.methods import BY_KEY, Effect, Method
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from tests.system.sim.core_invariants import Violation
from tests.system.sim.nodes.history import History
from tests.system.sim.nodes.process import Process, node_name

IMAGE = "debian"

_ADMIN = Principal(kind="local", name="sim", role=Role.ADMIN)
_RETRYABLE = {Code.UNAVAILABLE, Code.INTERNAL}
# Errors that a valid call can get when its VM is being deleted or changed concurrently.
_EXPECTED = {Code.NOT_FOUND, Code.FAILED_PRECONDITION, Code.CONFLICT}


class Client:
    """Makes calls sequentially. No other client uses its VMs and tokens."""

    def __init__(
        self, number: int, random: Random, history: History, *, accurate_clock: bool = False
    ) -> None:
        """:param accurate_clock: use the true time for request IDs, instead of a node's clock."""
        self._number, self._random, self._history = number, random, history
        self._accurate_clock = accurate_clock
        self._count = 0
        self._vms: list[str] = []
        self._existing: set[str] = set()  # VMs that are known to exist
        self._tokens: list[str] = []
        # The call that has no response yet.
        self._call: Call | None = None

    async def act(self, process: Process) -> None:
        """Make a new call on a node, or retry the pending call, which may still be in progress."""
        call = self._call
        if call is None:
            now_ms = process.true_time_ms() if self._accurate_clock else process.node_ctx.now_ms()
            call = self._call = self._random_call(now_ms)
        needed = self._history.acknowledged
        try:
            await process.pipeline.unary(call)
        except BlixardError as error:
            if error.code in _RETRYABLE:
                return
            self._check_refusal(call, error, process.number)
        else:
            if call.request_id:
                self._history.record_success(call.request_id)
                if isinstance(call.request, r.CreateVmRequest):
                    self._existing.add(call.request.spec.name)
            elif (seen := process.machine.applied_index) < needed:
                raise Violation(
                    f"a read at node {process.number} sees {seen}, but {needed} was acknowledged"
                )
        if self._call is call:
            self._call = None

    def _check_refusal(self, call: Call, error: BlixardError, node: int) -> None:
        if error.field == "request_id" and self._accurate_clock:
            raise Violation(f"{call.method.key} is refused for its date: {error}")
        if error.field == "request_id":
            return  # the request ID expired, or a clock jumped
        recorded = self._history.outcome(call.request_id)
        if recorded is not None and recorded.code is None:
            raise Violation(f"{call.method.key} was applied, but its client got: {error}")
        exists = not self._history.data_lost and getattr(call.request, "name", "") in self._existing
        if error.code is Code.NOT_FOUND and exists:
            raise Violation(f"{call.method.key} at node {node}: {error}; but it was created")
        if error.code not in _EXPECTED:
            raise Violation(f"{call.method.key} {call.request}: {error.code} {error}")

    def _random_call(self, now_ms: int) -> Call:
        method, request = self._request()
        changes = method.effect is Effect.REPLICATED
        return Call(
            method=method,
            request=request,
            principal=_ADMIN,
            transport="sim",
            request_id=ids.new(now_ms, self._random.randbytes(ids.RANDOM_BYTES)) if changes else "",
        )

    def _request(self) -> tuple[Method, Value]:
        pick, roll = self._random.choice, self._random.random()
        self._count += 1
        name = f"c{self._number}-{self._count}"
        if roll < 0.25:
            request = r.GetVmStatusRequest(name=pick(self._vms or [name]))
            return BY_KEY["VmService/GetVmStatus"], request
        if roll < 0.5 or not self._tokens:
            token = f"{self._number:04x}{self._count:08x}"
            self._tokens.append(token)
            return BY_KEY["TokenService/CreateToken"], r.CreateTokenRequest(
                id=token, name=name, role=Role.VIEWER, secret_sha256="0" * 64
            )
        if roll < 0.6:
            request = r.RevokeTokenRequest(id=pick(self._tokens))
            return BY_KEY["TokenService/RevokeToken"], request
        if roll < 0.7 or not self._vms:
            self._vms.append(name)
            spec = VmSpec(name=name, image=IMAGE, vcpus=1, memory_mib=512)
            request = r.CreateVmRequest(spec=spec, power=Power.RUNNING)
            return BY_KEY["VmService/CreateVm"], request
        vm = pick(self._vms)
        if roll < 0.8:
            return BY_KEY["VmService/RestartVm"], r.RestartVmRequest(name=vm)
        if roll < 0.9:
            return BY_KEY["VmService/StopVm"], r.StopVmRequest(name=vm)
        self._vms.remove(vm)
        self._existing.discard(vm)
        return BY_KEY["VmService/DeleteVm"], r.DeleteVmRequest(name=vm, force=True)


async def report(process: Process, random: Random) -> None:
    """Propose a node's report: a VM's state, sometimes of another node's VM, the node's own record,
    or a change to its image replicas.
    """
    node_ctx = process.node_ctx
    if random.random() < 0.2 and node_ctx.state.images:
        await propose_command(
            process,
            _replica_command(node_ctx.node, node_ctx.state.images_sorted()[0], random),
            random,
        )
        return
    unsettled = [vm for vm in node_ctx.state.visible_vms() if vm.deleting or not vm.settled]
    vms = [
        vm
        for vm in sorted(unsettled, key=lambda vm: vm.name)
        if vm.node == node_ctx.node or random.random() < 0.05
    ]
    described = c.PutNode(node=node_record(process.number))
    await propose_command(
        process, _report_command(random.choice(vms)) if vms else described, random
    )


def node_record(number: int) -> NodeRecord:
    """Return the record that a node reports about itself."""
    return NodeRecord(name=node_name(number), cpus=8, memory_mib=10**6)


async def propose_command(process: Process, body: c.Body, random: Random) -> Outcome:
    """Propose a command from a node."""
    age_ms, seen_age_ms = process.clocks.command_ages(process.machine.state)
    command = c.Command(
        level=c.FEATURE_LEVEL,
        at_ms=process.node_ctx.now_ms(),
        proposer=process.node_ctx.node,
        body=body,
        caller=str(random.random()),  # makes each payload unique
        age_ms=age_ms,
        seen_age_ms=seen_age_ms,
    )
    outcome = await process.node_ctx.consensus.propose(c.encode(command))
    assert isinstance(outcome, Outcome)
    return outcome


def _replica_command(node: str, image: ImageRecord, random: Random) -> c.Body:
    """Return a replica command that a node with this view of the image could propose."""
    if node not in image.holders:
        return c.HoldImage(sha256=image.sha256, node=node, manifest="m" * 64)
    if random.random() < 0.2:
        after = Placing(replicas=random.randrange(4), pins=(node,) * random.randrange(2))
        version, before = image.version, image.placed
        return c.PlaceImage(name=image.name, version=version, before=before, after=after)
    confirmed = tuple(source for source in image.sources if random.random() < 0.8)
    return c.DropReplica(sha256=image.sha256, node=node, confirmed=confirmed)


def _report_command(vm: VmRecord) -> c.Body:
    if vm.deleting:
        return c.RemoveVm(uuid=vm.uuid)
    on = vm.power is Power.RUNNING
    return c.ReportVm(
        uuid=vm.uuid,
        report=VmReport(
            state=VmState.RUNNING if on else VmState.STOPPED,
            power_generation=vm.power_generation,
            boot_revision=vm.config_revision if on else 0,
        ),
    )
