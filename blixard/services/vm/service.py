"""Implements the VmService methods that create, change, power, delete and list VMs."""

from __future__ import annotations

from collections.abc import AsyncIterator

import msgspec
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import ANY_NODE
from blixard.model.record import Outcome, VmRecord
from blixard.model.vm import DesiredState, Power, PowerAction, Vm, VmSpec, VmState
from blixard.scheduler.plan import name_now, plan
from blixard.scheduler.vm.update import Plan, Wish, given_fields, taken
from blixard.services.authz.forbidden_nodes import barred_for_new
from blixard.services.base.context import Decision, Request
from blixard.services.base.node_context import Core
from blixard.services.base.pages import page
from blixard.services.guest import display_session
from blixard.services.guest.console import read_console
from blixard.services.guest.console_session import Consoles
from blixard.services.images.orphan_sweep import Arrivals
from blixard.services.importing.adopt import adopt_vm
from blixard.services.importing.archive import import_vm
from blixard.services.views import records as views
from blixard.services.vm.wait import wait_vm
from blixard.state.cluster import ClusterState
from blixard.state.liveness import why_unknown


class _ApplyMemo(Value, frozen=True):
    """The data that ApplyVm stores with its result, so that a retry gets the same reply."""

    before: str
    after: str
    actions: tuple[str, ...]
    reboot_required: bool


class VmService:
    """The VM lifecycle handlers. Each method takes the call's context and a validated request."""

    def __init__(self, arrivals: Arrivals) -> None:
        self._consoles = Consoles()
        self.import_vm = import_vm(arrivals)
        self.adopt_vm = adopt_vm(arrivals)

    async def create_vm(self, ctx: Request, request: r.CreateVmRequest) -> r.VmReply:
        """Create a VM. Fails with ALREADY_EXISTS if the name is taken."""
        started = request.power is Power.RUNNING
        desired = Wish(
            spec=request.spec,
            given=given_fields(request.spec, ()) | {"image", *request.given},
            state=DesiredState.STARTED if started else DesiredState.STOPPED,
            asked=ctx.call.asked or ctx.core.node,
            on_node="" if request.on_node == ANY_NODE else request.on_node,
            home=request.on_node,
            user_data=ctx.core.secrets.fingerprint(request.spec.user_data),
            tenant=ctx.owner_of_new(),
            barred=barred_for_new(ctx, request.spec),
        )

        def decide(state: ClusterState) -> Decision:
            if (old := state.vm(request.spec.name)) is not None:
                raise taken(old, "spec.name")
            return Decision(body=plan(state, desired).body)

        return _reply(ctx.core, await ctx.commit(decide), request.spec.name)

    async def clone_vm(self, ctx: Request, request: r.CloneVmRequest) -> r.VmReply:
        """Create a VM whose disk is a copy of another VM's disk."""
        started = request.power is Power.RUNNING
        desired = Wish(
            spec=request.spec,
            given=given_fields(request.spec, request.update_mask),
            state=DesiredState.STARTED if started else DesiredState.STOPPED,
            clone_of=request.name,
            from_snapshot=request.from_snapshot,
            user_data=ctx.core.secrets.fingerprint(request.spec.user_data),
            tenant=ctx.owner_of_new(request.name),
        )
        warnings: tuple[str, ...] = ()

        def decide(state: ClusterState) -> Decision:
            nonlocal warnings
            if (old := state.vm(request.spec.name)) is not None:
                raise taken(old, "spec.name")
            try:
                planned = plan(state, desired)
            except BlixardError as error:
                error.field = "name" if error.field == "clone_of" else error.field
                raise
            warnings = planned.warnings
            return Decision(body=planned.body)

        reply = _reply(ctx.core, await ctx.commit(decide), request.spec.name)
        return replace(reply, warnings=warnings)

    async def rename_vm(self, ctx: Request, request: r.RenameVmRequest) -> r.VmReply:
        """Rename a VM immediately. The libvirt domain is renamed once the guest is off."""
        desired = Wish(
            spec=VmSpec(name=request.name),
            given=frozenset(),
            state=DesiredState.PRESENT,
            new_name=request.new_name,
        )

        def decide(state: ClusterState) -> Decision:
            _existing(state, request.name, "name")
            return Decision(body=plan(state, desired).body)

        return _reply(ctx.core, await ctx.commit(decide), request.new_name)

    async def update_vm(self, ctx: Request, request: r.UpdateVmRequest) -> r.VmReply:
        """Change fields of an existing VM."""
        desired = Wish(
            spec=request.spec,
            given=given_fields(request.spec, request.update_mask),
            state=DesiredState.PRESENT,
            user_data=ctx.core.secrets.fingerprint(request.spec.user_data),
            platform=request.platform,
            give_to=request.new_tenant,
            home=request.home,
        )
        warnings: tuple[str, ...] = ()

        def decide(state: ClusterState) -> Decision:
            nonlocal warnings
            _existing(state, request.spec.name, "spec.name")
            planned = plan(state, desired)
            warnings = planned.warnings
            return Decision(body=planned.body)

        reply = _reply(ctx.core, await ctx.commit(decide), request.spec.name)
        return replace(reply, warnings=warnings)

    async def apply_vm(self, ctx: Request, request: r.ApplyVmRequest) -> r.ApplyVmReply:
        """Bring a VM to the declared state. A dry run plans the change but proposes nothing."""
        desired = Wish(
            spec=request.spec,
            given=given_fields(request.spec, request.update_mask),
            state=request.state or DesiredState.PRESENT,
            force=request.force,
            stop_timeout_seconds=request.stop_timeout_seconds or ctx.core.stop_timeout_seconds,
            clone_of=request.clone_of,
            from_snapshot=request.from_snapshot,
            new_name=request.new_name,
            asked=ctx.call.asked or ctx.core.node,
            on_node="" if request.on_node == ANY_NODE else request.on_node,
            home=request.on_node,
            user_data=ctx.core.secrets.fingerprint(request.spec.user_data),
            tenant=ctx.owner_of_new(request.clone_of),
            barred=barred_for_new(ctx, request.spec),
            give_to=request.new_tenant,
            explain=request.dry_run,
        )
        core = ctx.core
        if request.dry_run:
            planned = plan(core.state, desired)
            after = ctx.rehearse(planned.body)
            record = core.state.vm(name_now(core.state, desired))
            reply = _apply_reply(core, record, _memo(planned), changed=planned.body is not None)
            if isinstance(planned.body, c.CreateVm) and (new := after.vm(planned.body.vm.name)):
                reply = replace(reply, planned=replace(views.vm(new, core.state), uuid=""))
            return replace(reply, warnings=planned.warnings, nodes=planned.nodes)
        last = Plan(body=None)

        def decide(state: ClusterState) -> Decision:
            nonlocal last
            last = plan(state, desired)
            if last.body is None:
                return Decision(body=None)
            return Decision(body=last.body, memo=msgspec.msgpack.encode(_memo(last)))

        outcome = await ctx.commit(decide)
        if outcome is None:
            record = core.state.vm(name_now(core.state, desired))
            return _apply_reply(core, record, _memo(last), changed=False)
        memo = msgspec.msgpack.decode(outcome.memo, type=_ApplyMemo)
        reply = _apply_reply(core, core.state.vms.get(outcome.key), memo, changed=True)
        return replace(reply, warnings=last.warnings)

    async def start_vm(self, ctx: Request, request: r.StartVmRequest) -> r.VmReply:
        """Request a start. Does nothing if the VM is running."""
        return await self._power(ctx, _power_wish(request.name, DesiredState.STARTED))

    async def pause_vm(self, ctx: Request, request: r.PauseVmRequest) -> r.VmReply:
        """Request a pause. Does nothing if the VM is already paused, for any reason."""
        return await self._power(ctx, _power_wish(request.name, DesiredState.PAUSED))

    async def resume_vm(self, ctx: Request, request: r.ResumeVmRequest) -> r.VmReply:
        """Request that a paused guest resume. Does nothing if the VM is running."""
        desired = _power_wish(request.name, DesiredState.STARTED, PowerAction.RESUME)
        return await self._power(ctx, desired)

    async def reset_vm(self, ctx: Request, request: r.ResetVmRequest) -> r.VmReply:
        """Request a hard reset."""
        desired = _power_wish(request.name, DesiredState.STARTED, PowerAction.RESET)
        return await self._power(ctx, desired)

    async def restart_vm(self, ctx: Request, request: r.RestartVmRequest) -> r.VmReply:
        """Request a stop followed by a start. A stopped VM is started."""
        desired = Wish(
            spec=VmSpec(name=request.name),
            given=frozenset(),
            state=DesiredState.RESTARTED,
            force=request.force,
            stop_timeout_seconds=request.timeout_seconds or ctx.core.stop_timeout_seconds,
        )
        return await self._power(ctx, desired)

    async def stop_vm(self, ctx: Request, request: r.StopVmRequest) -> r.VmReply:
        """Request a graceful stop, forced after the timeout, or immediately with `force`."""
        desired = Wish(
            spec=VmSpec(name=request.name),
            given=frozenset(),
            state=DesiredState.STOPPED,
            force=request.force,
            stop_timeout_seconds=request.timeout_seconds or ctx.core.stop_timeout_seconds,
        )
        return await self._power(ctx, desired)

    async def _power(self, ctx: Request, wish: Wish) -> r.VmReply:
        def decide(state: ClusterState) -> Decision:
            _existing(state, wish.spec.name, "name")
            return Decision(body=plan(state, wish).body)

        return _reply(ctx.core, await ctx.commit(decide), wish.spec.name)

    async def delete_vm(self, ctx: Request, request: r.DeleteVmRequest) -> r.VmReply:
        """Request deletion of a VM and its disk. A VM that is powered on requires `force`."""
        desired = Wish(
            spec=VmSpec(name=request.name),
            given=frozenset(),
            state=DesiredState.ABSENT,
            force=request.force,
            stop_timeout_seconds=ctx.core.stop_timeout_seconds,
        )

        last = b""

        def decide(state: ClusterState) -> Decision:
            nonlocal last
            _existing(state, request.name, "name")
            record = state.vm(request.name)
            assert record is not None
            last = msgspec.msgpack.encode(views.vm(record, state))
            off = {VmState.STOPPED, VmState.FAILED, VmState.CREATING, VmState.DELETING}
            if record.state not in off and not request.force:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    _why_not_deleted(record, state),
                    field="force",
                )
            return Decision(body=plan(state, desired).body, memo=last)

        outcome = await ctx.commit(decide)
        memo = last if outcome is None else outcome.memo
        # The record may already be gone. Results stored by version 0.3.0 have no memo.
        if memo and _record(ctx.core, outcome, request.name) is None:
            return r.VmReply(vm=msgspec.msgpack.decode(memo, type=Vm))
        return _reply(ctx.core, outcome, request.name)

    async def list_vms(self, ctx: Request, request: r.ListVmsRequest) -> r.ListVmsReply:
        """List the VMs that match every filter, sorted by name."""
        wanted, state = request.labels.items(), ctx.core.state
        found = (
            record
            for record in state.vms_sorted()
            if request.node in {"", record.node}
            and request.tenant in {"", record.owner}
            and wanted <= record.spec.labels.items()
        )
        shown, token = page(found, request, lambda record: (record.name, 0, ""))
        vms = tuple(views.vm(record, state) for record in shown)
        return r.ListVmsReply(vms=vms, next_page_token=token)

    async def get_vm_status(self, ctx: Request, request: r.GetVmStatusRequest) -> r.VmReply:
        """Return a VM with its status."""
        return r.VmReply(vm=views.vm(ctx.core.vm(request.name), ctx.core.state))

    async def wait_vm(self, ctx: Request, request: r.WaitVmRequest) -> r.WaitVmReply:
        """Wait until the VM meets all conditions."""
        return await wait_vm(ctx.core, request)

    def read_vm_console(
        self, ctx: Request, request: r.ReadVmConsoleRequest
    ) -> AsyncIterator[r.ConsoleChunk]:
        """Stream the serial console log."""
        record = ctx.core.vm(request.name)
        return read_console(ctx.core, record.uuid, request)

    def open_vm_console(
        self, ctx: Request, request: r.ConsoleInput
    ) -> AsyncIterator[r.ConsoleChunk]:
        """Open an interactive session on the serial console."""
        return self._consoles.converse(ctx, request)

    def open_vm_display(
        self, ctx: Request, request: r.DisplayInput
    ) -> AsyncIterator[r.DisplayChunk]:
        """Open an interactive session on the graphical display."""
        return display_session.converse(ctx, request)


def _power_wish(name: str, state: DesiredState, action: PowerAction | None = None) -> Wish:
    return Wish(spec=VmSpec(name=name), given=frozenset(), state=state, action=action)


def _why_not_deleted(record: VmRecord, state: ClusterState) -> str:
    if why := why_unknown(state, record.node):
        return (
            f"VM {record.name} may still be {record.state}, because {why}: use force, or wait "
            "until the node is reachable"
        )
    return f"VM {record.name} is {record.state}: stop it first, or use force"


def _existing(state: ClusterState, name: str, field: str) -> None:
    if state.vm(name) is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no VM {name}", field=field)


def _record(core: Core, outcome: Outcome | None, name: str) -> VmRecord | None:
    return core.state.vm(name) if outcome is None else core.state.vms.get(outcome.key)


def _reply(core: Core, outcome: Outcome | None, name: str) -> r.VmReply:
    record = _record(core, outcome, name)
    if record is None:
        return r.VmReply(vm=views.gone_vm("" if outcome is None else outcome.key, name))
    return r.VmReply(vm=views.vm(record, core.state))


def _memo(planned: Plan) -> _ApplyMemo:
    before = views.vm_text(planned.before)
    return _ApplyMemo(
        before=before,
        after=before if planned.after is planned.before else views.vm_text(planned.after),
        actions=planned.actions,
        reboot_required=planned.reboot_required,
    )


def _apply_reply(
    core: Core, record: VmRecord | None, memo: _ApplyMemo, *, changed: bool
) -> r.ApplyVmReply:
    return r.ApplyVmReply(
        changed=changed,
        before=memo.before,
        after=memo.after,
        actions=memo.actions,
        vm=None if record is None else views.vm(record, core.state),
        reboot_required=memo.reboot_required,
    )
