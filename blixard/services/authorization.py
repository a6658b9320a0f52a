"""Authorizes a call at each stage: at admission, on the newest state, and for its command."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError
from blixard.model.requests import RestoreVmRequest
from blixard.security import policy
from blixard.security.policy import Resource
from blixard.services.access.delegation import as_judged
from blixard.services.audit.service import record_denied
from blixard.services.authz.actions import (
    NEW_VM,
    SEE_IMAGE,
    Action,
    actions,
    backup_actions,
    images_given_out,
)
from blixard.services.authz.authorizer import BEYOND_POLICIES, Judge
from blixard.services.base.call import Call
from blixard.services.base.node_context import Core
from blixard.services.base.resources import awaits_backups, images_used, resources, uses_own_key
from blixard.services.images.records import leaves_shared

_CLUSTER = (policy.CLUSTER,)
_FAILOVER = "VmService/RecoverVm"


class Judging:
    """Implements `blixard.services.base.context.Judging`."""

    def __init__(self, judge: Judge) -> None:
        self._judge = judge

    def admit(self, core: Core, call: Call) -> None:
        """Authorize a call by its method and request. :raises BlixardError: PERMISSION_DENIED."""
        principal = as_judged(call.principal, call.method.key)
        permission = policy.Permission(call.method.permission)
        state, check = core.state, self._judge.check
        if awaits_backups(call, state) and self._judge.defers(state, principal, call.method.key):
            return  # the handler resolves the backups and then authorizes again
        judged = principal.tenants or (state.policies and principal.kind not in BEYOND_POLICIES)
        about = resources(call, state) if judged else _CLUSTER
        if principal.tenants and leaves_shared(call.request, state):
            # The call leaves a shared image unchanged. Require the method's permission in the
            # caller's own tenant, and only read permission on the shared image.
            own = tuple(replace(resource, tenant=principal.tenants[0]) for resource in about)
            check(state, principal, permission, own, call.method.key)
            permission = policy.Permission.READ
        check(state, principal, permission, about, call.method.key)
        if judged and (images := images_used(call, state)):
            check(state, principal, policy.Permission.READ, images, SEE_IMAGE)
        if judged and state.policies:
            given = [Action(SEE_IMAGE, image) for image in images_given_out(state, call.request)]
            given += backup_actions(state, call)
            self._judge.check_actions(state, principal, call.method.key, (), given)
        if isinstance(call.request, RestoreVmRequest) and call.request.host_is_off:
            try:  # this can cause a split brain, so it requires the permission for failover
                check(state, principal, policy.Permission.MEMBER_WRITE, about, _FAILOVER)
            except BlixardError as error:
                why = (
                    "host_is_off fences a node, so it requires permission for failover: "
                    f"{error.message}"
                )
                raise BlixardError(error.code, why, field="host_is_off") from error
        if uses_own_key(call.request):
            right = policy.Permission.IMAGE_IMPORT_PATH
            try:
                check(state, principal, right, about, call.method.key)
            except BlixardError as error:
                why = f"an sftp URL is read with this node's own SSH key: {error.message}"
                raise BlixardError(error.code, why, field="url") from error

    def again(self, core: Core, call: Call) -> None:
        """Authorize the call again on the newest state, and record a denial in the audit log."""
        try:
            self.admit(core, call)
        except BlixardError as error:
            record_denied(core, call, error)
            raise

    def change(self, core: Core, call: Call, body: c.Body) -> None:
        """Authorize the effects of a command, whichever method produced it."""
        state = core.state
        if not self._judge.binds(state, call.principal):
            return
        self._check(core, call, resources(call, state), actions(state, body, call.method.key))

    def new_vm(self, core: Core, call: Call, vm: Resource) -> None:
        """Authorize the creation of a VM before gigabytes of disk data are transferred for it."""
        if self._judge.binds(core.state, call.principal):
            self._check(core, call, (), (Action(NEW_VM, vm, implied=True),))

    def _check(
        self, core: Core, call: Call, about: Iterable[Resource], found: Sequence[Action]
    ) -> None:
        try:
            self._judge.check_actions(core.state, call.principal, call.method.key, about, found)
        except BlixardError as error:
            record_denied(core, call, error)
            raise

    def forbidden(self, core: Core, call: Call, action: str, resource: Resource) -> bool:
        """Return whether a policy forbids the caller to use a method on a resource."""
        return bool(self._judge.why_not(core.state, call.principal, action, resource))
