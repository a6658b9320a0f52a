"""Authorizes calls by role and tenant, or with the operator's Cedar policies if there are any."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.schema.methods import BY_KEY, PREDECESSORS
from blixard.security import policy
from blixard.security.cedar import PolicySet
from blixard.security.policy import Permission, Resource
from blixard.security.principal import Principal
from blixard.services.authz.actions import EQUIVALENT_METHODS, Action
from blixard.state.cluster import ClusterState

POLICY_EXEMPT_KINDS = frozenset({"unix", "local", "node"})
"""Principal kinds that policies never restrict.

These principals have access to a node's host, which already implies control of the cluster.
Exempting them also lets an operator remove a policy that locks everyone else out.
"""

HOUR_MS = 3_600_000


class Authorizer:
    """The authorizer. Caches the compiled policies of the newest state."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._source: Any = None
        self._compiled: PolicySet | None = None

    def needs_compile(self, state: ClusterState) -> bool:
        """Return whether the state has policies that `prepare` has not compiled yet."""
        return state.policies is not self._source and bool(state.policies)

    async def prepare(self, state: ClusterState) -> None:
        """Compile changed policies in a thread, because compiling is slow."""
        compiled = await in_thread(lambda: PolicySet(state.policies.values()))
        self._source, self._compiled = state.policies, compiled

    def check(
        self,
        state: ClusterState,
        principal: Principal,
        permission: Permission,
        resources: Iterable[Resource],
        action: str,
    ) -> None:
        """Check that the principal has the permission on all resources.

        In two cases the check passes provisionally, and `check_actions` later authorizes the actual
        change:

        - The method is declarative, such as ApplyVm, and the caller may use one of its imperative
          equivalents, such as CreateVm.

        - The resource is new, and the caller may create it on at least one node.

        :param action: the method's key, or the permission's name if no method is involved.
        :raises BlixardError: PERMISSION_DENIED, naming the requirement or the forbidding policy.
        """
        if permission not in policy.BY_ROLE or not self.has_policies_for(state, principal):
            for resource in resources:
                policy.check(principal, permission, resource)
            return
        for resource in resources:
            policy_name = self._evaluate(state, principal, action, permission.value, resource)
            if policy_name is None or (
                policy_name == ""
                and self._is_any_equivalent_allowed(state, principal, action, resource)
            ):
                continue
            if self._is_allowed_on_any_node(state, principal, action, resource):
                continue
            raise self._denial_error(state, principal, resource, policy_name, action, permission)

    def has_policies_for(self, state: ClusterState, principal: Principal) -> bool:
        """Return whether any policies apply to the principal."""
        # Policies do not apply to a principal without a role, such as a host that is joining the
        # cluster, because a policy must not grant that host more access.
        return (
            bool(state.policies)
            and principal.kind not in POLICY_EXEMPT_KINDS
            and principal.role is not None
        )

    def can_defer(self, state: ClusterState, principal: Principal, action: str) -> bool:
        """Return whether authorization can wait until the call's resource is known.

        This is the case if policies apply to the principal, and either its role or a Cedar `permit`
        policy could allow the method.
        """
        if principal.role is None or not self.has_policies_for(state, principal):
            return False
        permission = BY_KEY[action].permission
        by_role = policy.has_permission(principal.role, Permission(permission))
        return by_role or self._policies(state).may_permit(action, permission)

    def denying_policy(
        self, state: ClusterState, principal: Principal, action: str, resource: Resource
    ) -> str | None:
        """Return the name of the policy that forbids the method on the resource.

        Return None if the method is allowed, and '' if only the built-in rules deny it.
        """
        if not self.has_policies_for(state, principal):
            return None
        return self._evaluate(state, principal, action, BY_KEY[action].permission, resource)

    def check_actions(
        self,
        state: ClusterState,
        principal: Principal,
        called_method: str,
        resources: Iterable[Resource],
        actions: Sequence[Action],
    ) -> None:
        """Check a call's actions: its effects, each expressed as a method on a resource.

        The check fails if a policy forbids any of the actions. If the caller has permission for the
        called method, only the actions marked `required` need a permission of their own. If the
        caller lacks that permission, every action needs its own, except side effects (marked
        `implied`).

        :param resources: the resources on which the call was authorized when it arrived.
        :raises BlixardError: PERMISSION_DENIED, naming the requirement or the forbidding policy.
        """
        unpermitted = [
            subject
            for subject in resources
            if self.denying_policy(state, principal, called_method, subject) is not None
        ]
        if unpermitted and not actions:
            actions = [Action(called_method, subject) for subject in unpermitted]
        for action, resource, implied, required in actions:
            policy_name = self.denying_policy(state, principal, action, resource)
            if policy_name or (
                policy_name is not None and (required or (unpermitted and not implied))
            ):
                raise self._denial_error(state, principal, resource, policy_name, action)

    def _is_allowed_on_any_node(
        self, state: ClusterState, principal: Principal, action: str, resource: Resource
    ) -> bool:
        """Return whether at least one node is allowed for a new resource that has no node yet."""
        if resource.node or not resource.name or resource.kind not in {"vm", "volume"}:
            return False
        candidates = (replace(resource, node=node) for node in state.nodes)
        return any(
            self.denying_policy(state, principal, action, candidate) is None
            for candidate in candidates
        )

    def _is_any_equivalent_allowed(
        self, state: ClusterState, principal: Principal, action: str, resource: Resource
    ) -> bool:
        equivalents = EQUIVALENT_METHODS.get(action, ())
        return any(
            self.denying_policy(state, principal, equivalent, resource) is None
            for equivalent in equivalents
        )

    def _evaluate(
        self,
        state: ClusterState,
        principal: Principal,
        action: str,
        permission: str,
        resource: Resource,
    ) -> str | None:
        hours = self._now_ms() // HOUR_MS
        decide = self._policies(state).decide
        # A stored policy that forbids a removed method also forbids its successor.
        for removed in PREDECESSORS.get(action, ()):
            is_named = any(removed in each.text for each in state.policies.values())
            if is_named and (name := decide(principal, removed, permission, resource, hours)):
                return name
        return decide(principal, action, permission, resource, hours)

    def _policies(self, state: ClusterState) -> PolicySet:
        if self.needs_compile(state):
            compiled = PolicySet(state.policies.values())
            self._source, self._compiled = state.policies, compiled
        assert self._compiled is not None, "the policies are compiled"
        return self._compiled

    def _denial_error(
        self,
        state: ClusterState,
        principal: Principal,
        resource: Resource,
        policy_name: str,
        action: str,
        permission: Permission | None = None,
    ) -> BlixardError:
        """Build the error for a denial by a policy or, without `policy_name`, a built-in rule."""
        needed_permission = permission or Permission(BY_KEY[action].permission)
        if not policy_name:
            try:
                policy.check(principal, needed_permission, resource)
            except BlixardError as error:
                return error
        method = BY_KEY.get(action)
        denied = (
            needed_permission.value
            if method is None
            else f"{needed_permission.value} ({method.name})"
        )
        subject = " ".join(filter(None, (resource.kind, resource.name)))
        message = f"{principal.describe()} is denied {denied} on {subject} by "
        message += f"policy {policy_name}" if policy_name else "the cluster's policies"
        if policy_name and principal.role is Role.ADMIN and self._is_locked_out(state, principal):
            message += (
                ", which also denies deleting that policy. On a node's Unix socket, policies "
                "apply only to a token, so run on a node without a token: "
                f"sudo blixard policy delete {policy_name}"
            )
        return BlixardError(Code.PERMISSION_DENIED, message, reason=Reason.POLICY_FORBIDS)

    def _is_locked_out(self, state: ClusterState, principal: Principal) -> bool:
        return bool(
            self.denying_policy(state, principal, "PolicyService/DeletePolicy", policy.CLUSTER)
        )
