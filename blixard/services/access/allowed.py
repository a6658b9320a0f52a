"""Reports a caller's identity and permissions, so that clients need no authorization rules."""

from __future__ import annotations

from blixard import __version__
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.vm import VmSpec
from blixard.schema.methods import BY_KEY, METHODS, Method, ResourceKind
from blixard.security import policy
from blixard.services.base.context import CallContext

_CREATE_A_VM = {"CreateVm", "ImportVm", "AdoptVm"}
_VM_METHODS = tuple(
    method
    for method in METHODS
    if method.resource in {ResourceKind.VM, ResourceKind.BACKUPS}
    and method.name not in _CREATE_A_VM
    and {"name", "vm_name", "spec"} & set(method.request.__struct_fields__)
)
"""The methods that act on an existing VM."""
_GET_VM = BY_KEY["VmService/GetVmStatus"]


async def who_am_i(ctx: CallContext, request: r.WhoAmIRequest) -> r.WhoAmIReply:
    """Return the caller's identity, and the methods that the caller may call."""
    principal, state = ctx.call.principal, ctx.node_ctx.state
    token = state.tokens.get(principal.token)
    allowed = [method for method in METHODS if ctx.denial(method, method.request()) is None]
    return r.WhoAmIReply(
        kind=principal.kind,
        name=principal.name,
        role=principal.role,
        tenants=principal.tenants,
        delegated=principal.delegated,
        token_id=principal.token,
        expires_at_ms=0 if token is None else token.expires_at_ms,
        permissions=tuple(sorted(permission.value for permission in policy.granted(principal))),
        allowed=tuple(sorted(method.key for method in allowed)),
        node=ctx.node_ctx.node,
        cluster_id=state.cluster_id,
        version=__version__,
        now_ms=ctx.node_ctx.now_ms(),
    )


async def list_allowed_actions(
    ctx: CallContext, request: r.ListAllowedActionsRequest
) -> r.ListAllowedActionsReply:
    """Return the methods that the caller may call on a VM, and why the others are denied."""
    check_may_see_vm(ctx, request.name)
    denials = {
        method.key: ctx.denial(method, _request_for_vm(method, request.name))
        for method in sorted(_VM_METHODS, key=lambda method: method.key)
    }
    return r.ListAllowedActionsReply(
        allowed=tuple(key for key, denial in denials.items() if denial is None),
        denied={key: denial.message for key, denial in denials.items() if denial is not None},
    )


def check_may_see_vm(ctx: CallContext, name: str) -> None:
    """Raise the error of GetVmStatus if the VM does not exist, or the caller may not read it."""
    if denial := ctx.denial(_GET_VM, r.GetVmStatusRequest(name=name)):
        raise denial
    ctx.node_ctx.vm(name)


def _request_for_vm(method: Method, name: str) -> Value:
    fields = method.request.__struct_fields__
    field = next(field for field in ("vm_name", "spec", "name") if field in fields)
    return method.request(**{field: VmSpec(name=name) if field == "spec" else name})
