"""Implements the VmService methods that create, change, power, delete and list VMs."""

from __future__ import annotations

from collections.abc import AsyncIterator

import msgspec
from msgspec.structs import replace

from blixard.aiokit.pacing import compute, compute_in_bulk
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import ANY_NODE
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.vm import DesiredState, Power, PowerAction, Vm, VmSpec, VmState
from blixard.scheduler.plan import current_name, plan_vm
from blixard.scheduler.vm.update import (
    DesiredVm,
    VmPlan,
    given_fields,
    is_reported_running,
    name_in_use_error,
)
from blixard.scheduler.vm.volume_moves import moves_before
from blixard.services.authz.forbidden_nodes import forbidden_nodes_for_new_vm
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.base.pages import paginate
from blixard.services.guest import display_session
from blixard.services.guest.console import read_console
from blixard.services.guest.console_session import ConsoleSessions
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.importing.adopt import adopt_vm
from blixard.services.importing.archive import import_vm
from blixard.services.replication.last_copies import check_replication_change
from blixard.services.views import records as views
from blixard.services.vm.logins import with_comparison
from blixard.services.vm.ssh_keys import ssh_keys
from blixard.services.vm.transfer_warnings import transfer_warnings
from blixard.services.vm.volume_moves import commit_with_volumes, dry_run
from blixard.services.vm.wait import wait_vm
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.liveness import unreachable_reason


class _ApplyMemo(Value, frozen=True):
    """The data that ApplyVm stores with its result, so that a retry gets the same reply."""

    before: str
    after: str
    actions: tuple[str, ...]
    reboot_required: bool
    restart_fields: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET


class VmService:
    """The VM lifecycle handlers. Each method takes the call's context and a validated request."""

    def __init__(self, import_tracker: ImportTracker) -> None:
        self._consoles = ConsoleSessions()
        self.import_vm = import_vm(import_tracker)
        self.adopt_vm = adopt_vm(import_tracker)

    async def create_vm(self, ctx: CallContext, request: r.CreateVmRequest) -> r.VmReply:
        """Create a VM. Fails with ALREADY_EXISTS if the name is taken."""
        started = request.power is Power.RUNNING
        desired = DesiredVm(
            spec=request.spec,
            given=given_fields(request.spec, ()) | {"image", *request.given},
            state=DesiredState.STARTED if started else DesiredState.STOPPED,
            may_move_volumes=True,
            on_node="" if request.on_node == ANY_NODE else request.on_node,
            home=request.on_node,
            user_data=ctx.node_ctx.secrets.fingerprint(request.spec.user_data),
            tenant=ctx.new_vm_owner(),
            excluded_nodes=forbidden_nodes_for_new_vm(ctx, request.spec),
            allow_unprotected=request.allow_unprotected,
        )
        warnings: tuple[str, ...] = ()

        def decide(state: ClusterState) -> Decision:
            nonlocal warnings
            if (old := state.vm(request.spec.name)) is not None:
                raise name_in_use_error(old, "spec.name")
            planned = plan_vm(state, desired)
            warnings = planned.warnings
            return Decision(body=planned.body)

        reply = _reply(ctx.node_ctx, await commit_with_volumes(ctx, decide), request.spec.name)
        return replace(reply, warnings=warnings)

    async def clone_vm(self, ctx: CallContext, request: r.CloneVmRequest) -> r.VmReply:
        """Create a VM whose disk is a copy of another VM's disk."""
        started = request.power is Power.RUNNING
        desired = DesiredVm(
            spec=request.spec,
            given=given_fields(request.spec, request.update_mask),
            state=DesiredState.STARTED if started else DesiredState.STOPPED,
            clone_of=request.name,
            from_snapshot=request.from_snapshot,
            user_data=ctx.node_ctx.secrets.fingerprint(request.spec.user_data),
            tenant=ctx.new_vm_owner(request.name),
            excluded_nodes=forbidden_nodes_for_new_vm(ctx, request.spec, request.name),
        )
        warnings: tuple[str, ...] = ()

        def decide(state: ClusterState) -> Decision:
            nonlocal warnings
            if (old := state.vm(request.spec.name)) is not None:
                raise name_in_use_error(old, "spec.name")
            try:
                planned = plan_vm(state, desired)
            except BlixardError as error:
                error.field = "name" if error.field == "clone_of" else error.field
                raise
            warnings = planned.warnings
            return Decision(body=planned.body)

        reply = _reply(ctx.node_ctx, await ctx.commit(decide), request.spec.name)
        return replace(reply, warnings=warnings)

    async def rename_vm(self, ctx: CallContext, request: r.RenameVmRequest) -> r.VmReply:
        """Rename a VM immediately. The libvirt domain is renamed once the guest is off."""
        desired = DesiredVm(
            spec=VmSpec(name=request.name),
            given=frozenset(),
            state=DesiredState.PRESENT,
            new_name=request.new_name,
        )
        return await self._change(ctx, desired)

    async def update_vm(self, ctx: CallContext, request: r.UpdateVmRequest) -> r.VmReply:
        """Change fields of an existing VM."""
        desired = DesiredVm(
            spec=request.spec,
            given=given_fields(request.spec, request.update_mask),
            state=DesiredState.PRESENT,
            user_data=ctx.node_ctx.secrets.fingerprint(request.spec.user_data),
            platform=request.platform,
            new_tenant=request.new_tenant,
            backups_from=request.backups_from,
            add_labels=request.add_labels,
            remove_labels=request.remove_labels,
            home=request.home,
            allow_unprotected=request.allow_unprotected,
            may_move_volumes=True,
            first_boot_only=request.first_boot_only,
        )
        desired = await with_comparison(ctx.node_ctx, desired)
        if not request.data_lost:
            await check_replication_change(ctx.node_ctx, desired)
        transfer = await transfer_warnings(ctx, desired)
        reply = await self._change(ctx, desired, "spec.name")
        return replace(reply, warnings=(*reply.warnings, *transfer))

    async def apply_vm(self, ctx: CallContext, request: r.ApplyVmRequest) -> r.ApplyVmReply:
        """Bring a VM to the declared state. A dry run plans the change but proposes nothing."""
        desired = DesiredVm(
            spec=request.spec,
            given=given_fields(request.spec, request.update_mask),
            state=request.state or DesiredState.PRESENT,
            force=request.force,
            stop_timeout_seconds=_power_off_seconds(
                ctx, request.stop_timeout_seconds, is_deletion=request.state is DesiredState.ABSENT
            ),
            clone_of=request.clone_of,
            from_snapshot=request.from_snapshot,
            new_name=request.new_name,
            may_move_volumes=True,
            on_node="" if request.on_node == ANY_NODE else request.on_node,
            home=request.on_node,
            user_data=ctx.node_ctx.secrets.fingerprint(request.spec.user_data),
            tenant=ctx.new_vm_owner(request.clone_of),
            excluded_nodes=forbidden_nodes_for_new_vm(ctx, request.spec, request.clone_of),
            new_tenant=request.new_tenant,
            backups_from=request.backups_from,
            add_labels=request.add_labels,
            remove_labels=request.remove_labels,
            selector=request.selector,
            explain=request.dry_run,
            allow_unprotected=request.allow_unprotected,
            first_boot_only=request.first_boot_only,
        )
        desired = await with_comparison(ctx.node_ctx, desired)
        if not request.data_lost:
            await check_replication_change(ctx.node_ctx, desired)
        node_ctx = ctx.node_ctx
        transfer = await transfer_warnings(ctx, desired)
        if request.dry_run:
            planned = plan_vm(node_ctx.state, desired)
            moves = moves_before(node_ctx.state, planned.body)
            after = dry_run(ctx, planned.body, moves)
            moving = (f"move volume {move.name} to node {move.node}" for move in moves)
            planned = replace(planned, actions=(*moving, *planned.actions))
            record = node_ctx.state.vm(current_name(node_ctx.state, desired))
            reply = _apply_reply(
                node_ctx, record, _build_memo(planned), changed=planned.body is not None
            )
            if isinstance(planned.body, c.CreateVm) and (new := after.vm(planned.body.vm.name)):
                view = views.vm(new, node_ctx.visible_part(after))
                node = new.clone_target or new.node
                reply = replace(reply, planned=replace(view, uuid="", node=node))
            warnings = (*planned.warnings, *(transfer if reply.changed else ()))
            return replace(reply, warnings=warnings, nodes=planned.nodes)
        last_plan = VmPlan(body=None)

        def decide(state: ClusterState) -> Decision:
            nonlocal last_plan
            last_plan = plan_vm(state, _at_log_position(ctx, desired))
            if last_plan.body is None:
                return Decision(body=None)
            return Decision(
                body=last_plan.body, memo=msgspec.msgpack.encode(_build_memo(last_plan))
            )

        outcome = await commit_with_volumes(ctx, decide)
        if outcome is None:
            record = node_ctx.state.vm(current_name(node_ctx.state, desired))
            return _apply_reply(node_ctx, record, _build_memo(last_plan), changed=False)
        memo = msgspec.msgpack.decode(outcome.memo, type=_ApplyMemo)
        reply = _apply_reply(node_ctx, node_ctx.state.vms.get(outcome.key), memo, changed=True)
        return replace(reply, warnings=(*last_plan.warnings, *transfer))

    async def start_vm(self, ctx: CallContext, request: r.StartVmRequest) -> r.VmReply:
        """Request a start. Does nothing if the VM is running."""
        desired = _desired_power(request.name, DesiredState.STARTED)
        distrusts_report = await _may_be_booting(ctx.node_ctx, request.name)
        return await self._change(ctx, replace(desired, distrusts_report=distrusts_report))

    async def pause_vm(self, ctx: CallContext, request: r.PauseVmRequest) -> r.VmReply:
        """Request a pause. Does nothing if the VM is already paused, for any reason."""
        return await self._change(ctx, _desired_power(request.name, DesiredState.PAUSED))

    async def resume_vm(self, ctx: CallContext, request: r.ResumeVmRequest) -> r.VmReply:
        """Request that a paused guest resume. Does nothing if the VM is running."""
        desired = _desired_power(request.name, DesiredState.STARTED, PowerAction.RESUME)
        return await self._change(ctx, desired)

    async def reset_vm(self, ctx: CallContext, request: r.ResetVmRequest) -> r.VmReply:
        """Request a hard reset."""
        desired = _desired_power(request.name, DesiredState.STARTED, PowerAction.RESET)
        return await self._change(ctx, desired)

    async def restart_vm(self, ctx: CallContext, request: r.RestartVmRequest) -> r.VmReply:
        """Request a stop followed by a start. A stopped VM is started."""
        desired = DesiredVm(
            spec=VmSpec(name=request.name),
            given=frozenset(),
            state=DesiredState.RESTARTED,
            force=request.force,
            stop_timeout_seconds=_power_off_seconds(ctx, request.timeout_seconds),
        )
        return await self._change(ctx, desired)

    async def stop_vm(self, ctx: CallContext, request: r.StopVmRequest) -> r.VmReply:
        """Request a graceful stop.

        The guest is powered off only after a given timeout, or immediately if `force` is set.
        """
        desired = DesiredVm(
            spec=VmSpec(name=request.name),
            given=frozenset(),
            state=DesiredState.STOPPED,
            force=request.force,
            stop_timeout_seconds=_power_off_seconds(ctx, request.timeout_seconds),
        )
        return await self._change(ctx, desired)

    async def _change(
        self, ctx: CallContext, desired: DesiredVm, name_field: str = "name"
    ) -> r.VmReply:
        """Commit a change of an existing VM, and reply with the warnings of its plan."""
        warnings: tuple[str, ...] = ()

        def decide(state: ClusterState) -> Decision:
            nonlocal warnings
            _require_vm(state, desired.spec.name, name_field)
            planned = plan_vm(state, _at_log_position(ctx, desired))
            warnings = planned.warnings
            return Decision(body=planned.body)

        outcome = await commit_with_volumes(ctx, decide)
        reply = _reply(ctx.node_ctx, outcome, desired.new_name or desired.spec.name)
        return replace(reply, warnings=warnings)

    async def delete_vm(self, ctx: CallContext, request: r.DeleteVmRequest) -> r.VmReply:
        """Request deletion of a VM and its disk. A VM that is powered on requires `force`."""
        desired = DesiredVm(
            spec=VmSpec(name=request.name),
            given=frozenset(),
            state=DesiredState.ABSENT,
            force=request.force,
            stop_timeout_seconds=ctx.node_ctx.stop_timeout_seconds,
        )

        encoded_vm = b""
        warnings: tuple[str, ...] = ()

        def decide(state: ClusterState) -> Decision:
            nonlocal encoded_vm, warnings
            _require_vm(state, request.name, "name")
            record = state.vm(request.name)
            assert record is not None
            encoded_vm = msgspec.msgpack.encode(views.vm(record, state))
            off = {VmState.STOPPED, VmState.FAILED, VmState.CREATING, VmState.DELETING}
            # Do not advise the caller to stop a VM whose deletion is then refused.
            is_refused_later = record.spec.deletion_protection or record.live_copy
            if record.state not in off and not (request.force or is_refused_later):
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    _delete_blocker(record, state),
                    field="force",
                )
            planned = plan_vm(state, desired)
            warnings = planned.warnings
            return Decision(body=planned.body, memo=encoded_vm)

        outcome = await ctx.commit(decide)
        memo = encoded_vm if outcome is None else outcome.memo
        # The VM's record may already be gone. In that case, reply with the copy of the VM that
        # `decide` stored with the command's result (`memo`). Results that Blixard 0.3.0 stored have
        # no such copy.
        if memo and _resulting_record(ctx.node_ctx, outcome, request.name) is None:
            return r.VmReply(vm=msgspec.msgpack.decode(memo, type=Vm), warnings=warnings)
        return replace(_reply(ctx.node_ctx, outcome, request.name), warnings=warnings)

    async def list_vms(self, ctx: CallContext, request: r.ListVmsRequest) -> r.ListVmsReply:
        """List the VMs that match every filter, sorted by name."""
        return await compute(_vm_list, ctx.node_ctx.state, request)

    async def get_vm_status(self, ctx: CallContext, request: r.GetVmStatusRequest) -> r.VmReply:
        """Return a VM with its status."""
        record = ctx.node_ctx.vm(request.name)
        reply = r.VmReply(vm=views.vm(record, ctx.node_ctx.state))
        if not request.with_ssh_keys:
            return reply
        keys = await compute_in_bulk(ssh_keys, record, ctx.node_ctx.secrets)
        return replace(reply, ssh_keys=keys)

    async def wait_vm(self, ctx: CallContext, request: r.WaitVmRequest) -> r.WaitVmReply:
        """Wait until the VM meets all conditions."""
        return await wait_vm(ctx.node_ctx, request)

    def read_vm_console(
        self, ctx: CallContext, request: r.ReadVmConsoleRequest
    ) -> AsyncIterator[r.ConsoleChunk]:
        """Stream the serial console log."""
        record = ctx.node_ctx.vm(request.name)
        return read_console(ctx.node_ctx, record.uuid, request)

    def open_vm_console(
        self, ctx: CallContext, request: r.ConsoleInput
    ) -> AsyncIterator[r.ConsoleChunk]:
        """Open an interactive session on the serial console."""
        return self._consoles.relay(ctx, request)

    def open_vm_display(
        self, ctx: CallContext, request: r.DisplayInput
    ) -> AsyncIterator[r.DisplayChunk]:
        """Open an interactive session on the graphical display."""
        return display_session.relay_display(ctx, request)


def _vm_list(state: ClusterState, request: r.ListVmsRequest) -> r.ListVmsReply:
    wanted_labels = request.labels.items()
    matching = (
        record
        for record in state.vms_sorted()
        if request.node in {"", record.node}
        and request.tenant in {"", record.owner}
        and wanted_labels <= record.spec.labels.items()
    )
    page, token = paginate(matching, request, lambda record: (record.name, 0, ""))
    vms = tuple(views.vm(record, state) for record in page)
    return r.ListVmsReply(vms=vms, next_page_token=token)


def _at_log_position(ctx: CallContext, desired: DesiredVm) -> DesiredVm:
    """Each attempt needs the current position, so that it misses no backup that has completed."""
    if not desired.backups_from:
        return desired
    return replace(desired, log_position=ctx.node_ctx.backup_ports.log_position())


async def _may_be_booting(node_ctx: NodeContext, name: str) -> bool:
    """Return whether the report of a running guest may be from before a boot of its host."""
    vm, exchange = node_ctx.state.vm(name), node_ctx.power_progress
    if vm is None or not is_reported_running(vm) or unreachable_reason(node_ctx.state, vm.node):
        return False
    if vm.node == node_ctx.node:
        return not exchange.own.knows_starts
    progress = (await exchange.ask([vm.node])).get(vm.node)
    return progress is None or not progress.knows_starts


def _power_off_seconds(ctx: CallContext, requested: int, *, is_deletion: bool = False) -> int:
    """Return when a guest that has not shut down is powered off, or 0 for never."""
    # A node of the last release would take 0 for an immediate power-off.
    if is_deletion or not upgrade_is_finished(ctx.node_ctx.state):
        return requested or ctx.node_ctx.stop_timeout_seconds
    return requested


def _desired_power(name: str, state: DesiredState, action: PowerAction | None = None) -> DesiredVm:
    return DesiredVm(spec=VmSpec(name=name), given=frozenset(), state=state, action=action)


def _delete_blocker(record: VmRecord, state: ClusterState) -> str:
    if outage := unreachable_reason(state, record.node):
        return (
            f"VM {record.name} may still be {record.state}, because {outage}: use force, or wait "
            "until the node is reachable"
        )
    return f"VM {record.name} is {record.state}: stop it first, or use force"


def _require_vm(state: ClusterState, name: str, field: str) -> None:
    if state.vm(name) is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no VM {name}", field=field)


def _resulting_record(node_ctx: NodeContext, outcome: Outcome | None, name: str) -> VmRecord | None:
    return node_ctx.state.vm(name) if outcome is None else node_ctx.state.vms.get(outcome.key)


def _reply(node_ctx: NodeContext, outcome: Outcome | None, name: str) -> r.VmReply:
    record = _resulting_record(node_ctx, outcome, name)
    if record is None:
        return r.VmReply(vm=views.deleted_vm("" if outcome is None else outcome.key, name))
    return r.VmReply(vm=views.vm(record, node_ctx.state))


def _build_memo(planned: VmPlan) -> _ApplyMemo:
    before = views.vm_yaml(planned.before)
    return _ApplyMemo(
        before=before,
        after=before if planned.after is planned.before else views.vm_yaml(planned.after),
        actions=planned.actions,
        reboot_required=planned.reboot_required,
        restart_fields=planned.restart_fields or msgspec.UNSET,
    )


def _apply_reply(
    node_ctx: NodeContext, record: VmRecord | None, memo: _ApplyMemo, *, changed: bool
) -> r.ApplyVmReply:
    return r.ApplyVmReply(
        changed=changed,
        before=memo.before,
        after=memo.after,
        actions=memo.actions,
        vm=None if record is None else views.vm(record, node_ctx.state),
        reboot_required=memo.reboot_required,
        restart_fields=memo.restart_fields or (),
    )
