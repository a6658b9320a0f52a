"""Authorizes a call at each stage of the request pipeline.

A call is authorized when it arrives, again once the local state has caught up with the leader, and
finally on the command that its handler proposes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.requests import DrillVmBackupRequest, RestoreVmRequest
from blixard.security import policy
from blixard.security.policy import Resource
from blixard.services.access.delegation import effective_principal
from blixard.services.audit.service import record_denied
from blixard.services.authz.actions import (
    CREATE_VM,
    GET_IMAGE,
    Action,
    backup_actions,
    command_actions,
    exported_images,
)
from blixard.services.authz.authorizer import POLICY_EXEMPT_KINDS, Authorizer
from blixard.services.authz.exemptions import new_exemption
from blixard.services.base.call import Call
from blixard.services.base.node_context import NodeContext
from blixard.services.base.resources import (
    call_resources,
    images_used,
    names_offsite_run,
    needs_backup_lookup,
    uses_node_ssh_key,
)
from blixard.services.images.records import leaves_shared_image_unchanged

_CLUSTER = (policy.CLUSTER,)
_FAILOVER_METHOD = "VmService/RecoverVm"
_SET_OFFSITE_METHOD = "OffsiteCopyService/SetOffsiteCopy"
_CONSOLE_METHOD = "VmService/ReadVmConsole"
_EXEC_METHOD = "VmService/ExecInVm"


class CallAuthorizer:
    """Implements `blixard.services.base.context.CallAuthorizer`."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    def admit(self, node_ctx: NodeContext, call: Call) -> None:
        """Authorize a call by its method and request.

        :raises BlixardError: PERMISSION_DENIED.
        """
        principal = effective_principal(call.principal, call.method.key)
        permission = policy.Permission(call.method.permission)
        state, check = node_ctx.state, self._authorizer.check
        if needs_backup_lookup(call, state) and self._authorizer.can_defer(
            state, principal, call.method.key
        ):
            return  # the handler looks up the call's backups in the store, then authorizes
        needs_resources = principal.tenants or (
            state.policies and principal.kind not in POLICY_EXEMPT_KINDS
        )
        resources = call_resources(call, state) if needs_resources else _CLUSTER
        if principal.tenants and leaves_shared_image_unchanged(call.request, state):
            # The call names an image that all tenants share, but would not change it. Require the
            # method's permission in the caller's own tenant, and only read permission on the shared
            # image.
            in_own_tenant = tuple(
                replace(resource, tenant=principal.tenants[0]) for resource in resources
            )
            check(state, principal, permission, in_own_tenant, call.method.key)
            permission = policy.Permission.READ
        check(state, principal, permission, resources, call.method.key)
        if isinstance(call.request, r.CancelOperationRequest) and names_offsite_run(call, state):
            # Cancelling every run would stop the copy, and let its locks lapse.
            check(state, principal, policy.Permission.OFFSITE_WRITE, _CLUSTER, _SET_OFFSITE_METHOD)
        if needs_resources and (images := images_used(call, state)):
            check(state, principal, policy.Permission.READ, images, GET_IMAGE)
        if needs_resources and state.policies:
            actions = [Action(GET_IMAGE, image) for image in exported_images(state, call.request)]
            actions += backup_actions(state, call)
            self._authorizer.check_actions(state, principal, call.method.key, (), actions)
        if isinstance(call.request, RestoreVmRequest) and call.request.host_is_off:
            # If host_is_off is set while the host is still running, the VM runs twice (split
            # brain). The field therefore requires the same permission as a failover.
            try:
                check(state, principal, policy.Permission.MEMBER_WRITE, resources, _FAILOVER_METHOD)
            except BlixardError as error:
                message = (
                    "host_is_off fences a node, so it requires permission for failover: "
                    f"{error.message}"
                )
                raise BlixardError(error.code, message, field="host_is_off") from error
        if isinstance(call.request, DrillVmBackupRequest) and call.request.command:
            check(state, principal, policy.Permission.VM_EXEC, resources, _EXEC_METHOD)
        if isinstance(call.request, r.WaitVmRequest) and call.request.reads_console:
            # The reply quotes the matching line, and even a bare match would reveal the log.
            check(state, principal, policy.Permission.CONSOLE_READ, resources, _CONSOLE_METHOD)
        if uses_node_ssh_key(call.request):
            import_permission = policy.Permission.IMAGE_IMPORT_PATH
            try:
                check(state, principal, import_permission, resources, call.method.key)
            except BlixardError as error:
                message = f"an sftp URL is read with this node's own SSH key: {error.message}"
                raise BlixardError(error.code, message, field="url") from error

    def reauthorize(self, node_ctx: NodeContext, call: Call) -> None:
        """Authorize the call again on the newest state, and record a denial in the audit log."""
        try:
            self.admit(node_ctx, call)
        except BlixardError as error:
            record_denied(node_ctx, call, error)
            raise

    def authorize_command(self, node_ctx: NodeContext, call: Call, body: c.Body) -> None:
        """Authorize the effects of a command, whichever method produced it."""
        state = node_ctx.state
        if (field := new_exemption(state, body)) and not self.may_exempt(node_ctx, call):
            error = BlixardError(
                Code.PERMISSION_DENIED,
                f"this value exempts VMs from their isolation, so it requires the permission "
                f"network.write, which {call.principal.describe()} lacks: ask an administrator",
                field=f"spec.{field}",
            )
            record_denied(node_ctx, call, error)
            raise error
        if not self._authorizer.has_policies_for(state, call.principal):
            return
        self._check_actions(
            node_ctx,
            call,
            call_resources(call, state),
            command_actions(state, body, call.method.key),
        )

    def may_exempt(self, node_ctx: NodeContext, call: Call) -> bool:
        """Return whether the caller may exempt VMs from their isolation."""
        permission, method = policy.Permission.NETWORK_WRITE, "NetworkService/SetNetwork"
        try:
            self._authorizer.check(
                node_ctx.state, call.principal, permission, (policy.CLUSTER,), method
            )
        except BlixardError:
            return False
        return True

    def authorize_new_vm(self, node_ctx: NodeContext, call: Call, vm: Resource) -> None:
        """Authorize the creation of a VM before gigabytes of disk data are transferred for it."""
        if self._authorizer.has_policies_for(node_ctx.state, call.principal):
            self._check_actions(node_ctx, call, (), (Action(CREATE_VM, vm, implied=True),))

    def _check_actions(
        self,
        node_ctx: NodeContext,
        call: Call,
        call_resources: Iterable[Resource],
        call_actions: Sequence[Action],
    ) -> None:
        try:
            self._authorizer.check_actions(
                node_ctx.state, call.principal, call.method.key, call_resources, call_actions
            )
        except BlixardError as error:
            record_denied(node_ctx, call, error)
            raise

    def is_permitted(
        self, node_ctx: NodeContext, call: Call, action: str, resource: Resource
    ) -> bool:
        """Return whether the caller's role or a policy permits a method on a resource."""
        denial = self._authorizer.denying_policy(node_ctx.state, call.principal, action, resource)
        return denial is None

    def is_forbidden(
        self, node_ctx: NodeContext, call: Call, action: str, resource: Resource
    ) -> bool:
        """Return whether a policy forbids the caller to use a method on a resource."""
        return bool(
            self._authorizer.denying_policy(node_ctx.state, call.principal, action, resource)
        )
