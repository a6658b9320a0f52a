"""Implements VolumeService, which creates, resizes, deletes and lists volumes."""

from __future__ import annotations

import asyncio

import msgspec
from msgspec import UNSET, UnsetType

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.volume import DeletionProtection, Volume
from blixard.scheduler.vm.disks import VolumePlan, plan_volume
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.base.pages import paginate
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import describe_move, move_error, volume_disk


class _ApplyMemo(Value, frozen=True):
    """The data stored with a result, so that a retry gets the same reply."""

    before: str
    after: str
    actions: tuple[str, ...]
    warnings: tuple[str, ...] | UnsetType = UNSET


class VolumeService:
    """The volume handlers. Each method takes the call's context and a validated request."""

    async def create_volume(
        self, ctx: CallContext, request: r.CreateVolumeRequest
    ) -> r.VolumeReply:
        """Create a volume. Fails with ALREADY_EXISTS if the name is taken."""

        def make_plan(state: ClusterState) -> VolumePlan:
            if (old := state.volumes.get(request.name)) is not None:
                status = "is being deleted" if old.deleting else "already exists"
                raise BlixardError(
                    Code.ALREADY_EXISTS,
                    f"volume {request.name} {status}",
                    field="name",
                    reason=Reason.NAME_IN_USE,
                )
            return _plan(
                state,
                request.name,
                size_mib=request.size_mib,
                pool=request.pool,
                protection=request.deletion_protection,
                on_node=request.node,
            )

        await ctx.commit(lambda state: Decision(body=make_plan(state).body))
        return r.VolumeReply(volume=_volume_view(ctx.node_ctx, request.name))

    async def resize_volume(
        self, ctx: CallContext, request: r.ResizeVolumeRequest
    ) -> r.VolumeReply:
        """Grow a volume."""

        def make_plan(state: ClusterState) -> VolumePlan:
            _require_volume(state, request.name)
            return _plan(state, request.name, size_mib=request.size_mib)

        await ctx.commit(lambda state: Decision(body=make_plan(state).body))
        return r.VolumeReply(volume=_volume_view(ctx.node_ctx, request.name))

    async def delete_volume(
        self, ctx: CallContext, request: r.DeleteVolumeRequest
    ) -> r.VolumeReply:
        """Request deletion of a volume and its data."""

        def make_plan(state: ClusterState) -> VolumePlan:
            _require_volume(state, request.name)
            return _plan(state, request.name, absent=True)

        await ctx.commit(lambda state: Decision(body=make_plan(state).body))
        return r.VolumeReply(volume=_volume_view(ctx.node_ctx, request.name))

    async def apply_volume(
        self, ctx: CallContext, request: r.ApplyVolumeRequest
    ) -> r.ApplyVolumeReply:
        """Bring a volume to the declared state. A dry run plans but proposes nothing."""
        node_ctx = ctx.node_ctx

        def make_plan(state: ClusterState) -> VolumePlan:
            return _plan(
                state,
                request.name,
                size_mib=request.size_mib,
                absent=request.absent,
                pool=request.pool,
                protection=request.deletion_protection,
                on_node=request.node,
            )

        if request.dry_run:
            plan = make_plan(node_ctx.state)
            ctx.dry_run(plan.body)
            return _apply_reply(node_ctx, request.name, plan.body is not None, _build_memo(plan))
        last_plan = VolumePlan(body=None)

        def decide(state: ClusterState) -> Decision:
            nonlocal last_plan
            last_plan = make_plan(state)
            return Decision(
                body=last_plan.body, memo=msgspec.msgpack.encode(_build_memo(last_plan))
            )

        outcome = await ctx.commit(decide)
        if outcome is None:
            return _apply_reply(node_ctx, request.name, False, _build_memo(last_plan))
        memo = msgspec.msgpack.decode(outcome.memo, type=_ApplyMemo)
        return _apply_reply(node_ctx, request.name, True, memo)

    async def get_volume(self, ctx: CallContext, request: r.GetVolumeRequest) -> r.VolumeReply:
        """Return a volume, optionally waiting until its node has applied the latest change."""
        await _wait_until_settled(ctx.node_ctx, request)
        _require_volume(ctx.node_ctx.state, request.name)
        return r.VolumeReply(volume=_volume_view(ctx.node_ctx, request.name))

    async def list_volumes(
        self, ctx: CallContext, request: r.ListVolumesRequest
    ) -> r.ListVolumesReply:
        """List the volumes that match every filter, sorted by name."""
        state = ctx.node_ctx.state
        all_volumes = (views.volume(v, state.vm_by_volume(v.name)) for v in state.volumes_sorted())
        matching = (
            volume
            for volume in all_volumes
            if request.node in {"", volume.node}
            and request.vm in {"", volume.attached_to}
            and request.tenant in {"", volume.tenant}
        )
        volumes, token = paginate(matching, request, lambda volume: (volume.name, 0, ""))
        return r.ListVolumesReply(volumes=volumes, next_page_token=token)


async def _wait_until_settled(node_ctx: NodeContext, request: r.GetVolumeRequest) -> None:
    """Wait until a volume has reached its desired state or is deleted.

    :raises BlixardError: DEADLINE_EXCEEDED, with the volume's current state.
    """
    name, seconds = request.name, request.wait_seconds
    if _is_settled(node_ctx.state, request) or not seconds:
        return
    try:
        async with asyncio.timeout(seconds):
            async for _ in node_ctx.consensus.watch():
                if _is_settled(node_ctx.state, request):
                    return
        raise BlixardError(Code.UNAVAILABLE, "this node is stopping", retry_after=1.0)
    except TimeoutError as error:
        volume = node_ctx.state.volumes.get(name)
        detail = f": {volume.report.message}" if volume and volume.report.message else ""
        state = volume.state.value if volume else "gone"
        if volume and volume.settled:
            state = "moving"
        raise BlixardError(
            Code.DEADLINE_EXCEEDED, f"volume {name} is still {state} after {seconds:g} s{detail}"
        ) from error


def _is_settled(state: ClusterState, request: r.GetVolumeRequest) -> bool:
    if (volume := state.volumes.get(request.name)) is None:
        return True
    disk = volume_disk(volume)
    is_moving = (describe_move(disk) and not move_error(disk)) or (
        volume.move and not volume.move.error
    )
    return volume.settled and not (request.wait_for_move and is_moving)


def _require_volume(state: ClusterState, name: str) -> None:
    if name not in state.volumes:
        raise BlixardError(Code.NOT_FOUND, f"there is no volume {name}", field="name")


def _plan(
    state: ClusterState,
    name: str,
    *,
    size_mib: int = 0,
    absent: bool = False,
    pool: str = "",
    protection: DeletionProtection | None = None,
    on_node: str = "",
) -> VolumePlan:
    return plan_volume(
        state,
        name,
        size_mib=size_mib,
        absent=absent,
        pool=pool,
        protection=protection,
        on_node=on_node,
    )


def _volume_view(node_ctx: NodeContext, name: str) -> Volume | None:
    volume = node_ctx.state.volumes.get(name)
    return None if volume is None else views.volume(volume, node_ctx.state.vm_by_volume(name))


def _build_memo(plan: VolumePlan) -> _ApplyMemo:
    moves = bool(plan.before and plan.after and plan.before.node != plan.after.node)
    return _ApplyMemo(
        before=views.volume_yaml(plan.before, with_node=moves),
        after=views.volume_yaml(plan.after, with_node=moves),
        actions=plan.actions,
        warnings=plan.warnings or UNSET,
    )


def _apply_reply(
    node_ctx: NodeContext, name: str, changed: bool, memo: _ApplyMemo
) -> r.ApplyVolumeReply:
    return r.ApplyVolumeReply(
        changed=changed,
        before=memo.before,
        after=memo.after,
        actions=memo.actions,
        warnings=memo.warnings or (),
        volume=_volume_view(node_ctx, name),
    )
