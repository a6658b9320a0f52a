"""The handlers that list host devices and manage device classes."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.device import DeviceClassSpec
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.devices import DeviceClassRecord, DropDeviceClass, PutDeviceClass
from blixard.model.tenant import DEFAULT
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.yaml_text import dump
from blixard.services.validation.devices import FIELDS, canonical
from blixard.services.views import devices as views
from blixard.state.cluster import ClusterState


async def set_class(ctx: CallContext, request: r.SetDeviceClassRequest) -> r.DeviceClassReply:
    """Create or change a class. Setting the same definition again changes nothing."""
    name = request.spec.name
    given = {field: getattr(request.spec, field) for field in request.update_mask or FIELDS}

    def decide(state: ClusterState) -> Decision:
        old = state.device_classes.get(name)
        base = DeviceClassSpec(name=name, tenants=(DEFAULT,)) if old is None else old.spec
        spec = canonical(replace(base, **given))
        if old is not None and old.spec == spec:
            return Decision(body=None)
        body = PutDeviceClass(spec=spec, expect_revision=old.revision if old else 0)
        return Decision(body=body, memo=_diff(old, spec))

    return await _change(ctx, name, decide, dry_run=request.dry_run)


async def delete_class(ctx: CallContext, request: r.DeleteDeviceClassRequest) -> r.DeviceClassReply:
    """Delete a class that no VM asks for."""

    def decide(state: ClusterState) -> Decision:
        memo = _diff(_require(state, request.name), None)
        return Decision(body=DropDeviceClass(name=request.name), memo=memo)

    return await _change(ctx, request.name, decide, dry_run=request.dry_run)


async def get_class(ctx: CallContext, request: r.GetDeviceClassRequest) -> r.DeviceClassReply:
    """Return a class. A class that admits none of the caller's tenants is NOT_FOUND."""
    state = ctx.node_ctx.state
    return r.DeviceClassReply(device_class=views.class_view(state, _require(state, request.name)))


async def list_classes(
    ctx: CallContext, request: r.ListDeviceClassesRequest
) -> r.ListDeviceClassesReply:
    """List the classes that the caller may use, sorted by name."""
    return r.ListDeviceClassesReply(device_classes=views.class_views(ctx.node_ctx.state))


async def list_devices(ctx: CallContext, request: r.ListDevicesRequest) -> r.ListDevicesReply:
    """List the devices of one node or of all nodes."""
    state = ctx.node_ctx.state
    if request.node and request.node not in state.nodes:
        raise BlixardError(Code.NOT_FOUND, f"there is no node {request.node}", field="node")
    nodes = [request.node] if request.node else sorted(state.devices)
    devices = (device for node in nodes for device in views.node_devices(state, node))
    return r.ListDevicesReply(devices=tuple(devices))


async def _change(
    ctx: CallContext, name: str, decide: Callable[[ClusterState], Decision], *, dry_run: bool
) -> r.DeviceClassReply:
    if dry_run:
        decision = decide(ctx.node_ctx.state)
        state, memo = ctx.dry_run(decision.body), decision.memo
    else:
        outcome = await ctx.commit(decide)
        state, memo = ctx.node_ctx.state, b"" if outcome is None else outcome.memo
    record = state.device_classes.get(name)
    before, after = msgspec.msgpack.decode(memo or _diff(record, record.spec if record else None))
    return r.DeviceClassReply(
        device_class=None if record is None else views.class_view(state, record),
        changed=bool(memo),
        before=before,
        after=after,
        warnings=tuple(views.class_warnings(state, record.spec)) if record and memo else (),
    )


def _require(state: ClusterState, name: str) -> DeviceClassRecord:
    record = views.visible_classes(state).get(name)
    if record is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no device class {name}", field="name")
    return record


def _diff(old: DeviceClassRecord | None, new: DeviceClassSpec | None) -> bytes:
    """Return both definitions as YAML, encoded for storage with the request's result."""
    return msgspec.msgpack.encode([_yaml(old.spec if old else None), _yaml(new)])


def _yaml(spec: DeviceClassSpec | None) -> str:
    if spec is None:
        return ""
    values = msgspec.json.decode(msgspec.json.encode(spec))
    return dump({field: value for field, value in values.items() if value})
