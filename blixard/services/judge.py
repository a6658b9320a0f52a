"""May the caller? By the tables of roles and tenants; by Cedar where the operator has policies."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import BY_KEY
from blixard.security import policy
from blixard.security.cedar import PolicySet
from blixard.security.policy import Permission, Resource
from blixard.security.principal import Principal
from blixard.services.actions import STANDS_FOR, Action
from blixard.state.cluster import ClusterState

BEYOND_POLICIES = frozenset({"unix", "local", "node"})
"""Whoever has the host has the cluster: no policy locks out the way to mend the policies."""

HOUR_MS = 3_600_000


class Judge:
    """Keeps the policies of the newest state compiled."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._source: Any = None
        self._compiled: PolicySet | None = None

    def behind(self, state: ClusterState) -> bool:
        """Whether there are policies that `prepare` has to compile first."""
        return state.policies is not self._source and bool(state.policies)

    async def prepare(self, state: ClusterState) -> None:
        """Compile policies that are new, which takes a while, beside the event loop.

        One that cannot be compiled is left for `check` to say.
        """
        try:
            compiled = await in_thread(lambda: PolicySet(state.policies.values()))
        except BlixardError:
            return
        self._source, self._compiled = state.policies, compiled

    def check(
        self,
        state: ClusterState,
        principal: Principal,
        permission: Permission,
        resources: Iterable[Resource],
        action: str,
    ) -> None:
        """Return when the principal holds the permission on all resources.

        Who may not call a method that stands for others, but may call one of those, passes, and so
        does who may make a thing on some node: `check_actions` judges what is then to be done.

        :param action: the method's key, or the permission for what is no method.
        :raises BlixardError: PERMISSION_DENIED, saying what it takes or which policy forbids it.
        """
        if permission not in policy.BY_ROLE or not self.binds(state, principal):
            for resource in resources:
                policy.check(principal, permission, resource)
            return
        for resource in resources:
            why = self._decide(state, principal, action, permission.value, resource)
            if why is None or (why == "" and self._may_part(state, principal, action, resource)):
                continue
            if self._may_somewhere(state, principal, action, resource):
                continue
            raise self._denied(state, principal, resource, why, action, permission)

    def binds(self, state: ClusterState, principal: Principal) -> bool:
        """Whether there are policies that the principal is judged by."""
        # A host that may join has no role, and no policy gives it more.
        return (
            bool(state.policies)
            and principal.kind not in BEYOND_POLICIES
            and principal.role is not None
        )

    def defers(self, state: ClusterState, principal: Principal, action: str) -> bool:
        """Whether only the resource can decide a call, because policies bind the principal and its
        role or some permit covers the method.
        """
        if principal.role is None or not self.binds(state, principal):
            return False
        permission = BY_KEY[action].permission
        by_role = policy.allowed(principal.role, Permission(permission))
        return by_role or self._policies(state).may_permit(action, permission)

    def why_not(
        self, state: ClusterState, principal: Principal, action: str, resource: Resource
    ) -> str | None:
        """None where the principal may call a method on a resource; else as PolicySet.decide."""
        if not self.binds(state, principal):
            return None
        return self._decide(state, principal, action, BY_KEY[action].permission, resource)

    def check_actions(
        self,
        state: ClusterState,
        principal: Principal,
        called: str,
        about: Iterable[Resource],
        actions: Sequence[Action],
    ) -> None:
        """Return when the principal may have done what a call is about to do.

        None of it may be forbidden. It is permitted as a whole with the method that was called, or
        by the methods that do the same; but for what takes a permit of its own.

        :param about: what the call was judged on when it came.
        :raises BlixardError: as `check`.
        """
        lacks = [one for one in about if self.why_not(state, principal, called, one) is not None]
        if lacks and not actions:
            actions = [Action(called, one) for one in lacks]
        for action, resource, implied, needed in actions:
            why = self.why_not(state, principal, action, resource)
            if why or (why is not None and (needed or (lacks and not implied))):
                raise self._denied(state, principal, resource, why, action)

    def _may_somewhere(
        self, state: ClusterState, principal: Principal, action: str, resource: Resource
    ) -> bool:
        """Whether a new thing may be on some node: on which it will be is not decided yet."""
        if resource.node or not resource.name or resource.kind not in {"vm", "volume"}:
            return False
        there = (replace(resource, node=node) for node in state.nodes)
        return any(self.why_not(state, principal, action, one) is None for one in there)

    def _may_part(
        self, state: ClusterState, principal: Principal, action: str, resource: Resource
    ) -> bool:
        parts = STANDS_FOR.get(action, ())
        return any(self.why_not(state, principal, part, resource) is None for part in parts)

    def _decide(
        self,
        state: ClusterState,
        principal: Principal,
        action: str,
        permission: str,
        resource: Resource,
    ) -> str | None:
        hours = self._now_ms() // HOUR_MS
        return self._policies(state).decide(principal, action, permission, resource, hours)

    def _policies(self, state: ClusterState) -> PolicySet:
        if self.behind(state):
            compiled = PolicySet(state.policies.values())
            self._source, self._compiled = state.policies, compiled
        assert self._compiled is not None, "there are policies"
        return self._compiled

    def _denied(
        self,
        state: ClusterState,
        principal: Principal,
        resource: Resource,
        why: str,
        action: str,
        permission: Permission | None = None,
    ) -> BlixardError:
        """The refusal: by the operator's policy `why`, or in the words for the default ones."""
        right = permission or Permission(BY_KEY[action].permission)
        if not why:
            try:
                policy.check(principal, right, resource)
            except BlixardError as error:
                return error
        method = BY_KEY.get(action)
        done = right.value if method is None else f"{right.value} ({method.name})"
        what = " ".join(filter(None, (resource.kind, resource.name)))
        said = f"{principal.describe()} is refused {done} on {what} by "
        said += f"policy {why}" if why else "the cluster's policies"
        if why and principal.role is Role.ADMIN and self._locked_out(state, principal):
            said += (
                ", as is mending it. No policy binds who comes by a node's Unix socket: "
                f"there, sudo blixard policy delete {why}"
            )
        return BlixardError(Code.PERMISSION_DENIED, said)

    def _locked_out(self, state: ClusterState, principal: Principal) -> bool:
        return bool(self.why_not(state, principal, "PolicyService/DeletePolicy", policy.CLUSTER))
