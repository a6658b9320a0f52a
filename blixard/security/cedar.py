"""Validates and evaluates Cedar policies: the built-in `DEFAULT_SET` and the operator's own.

cedarpy is imported on first use, because the import is slow and most clusters have no policies.

Cedar reads a text only after `blixard.security.cedar_limits` has accepted it. The daemon compiles
and evaluates policies, but leaves `check` and `warnings` to `blixard.security.cedar_check`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.governing import POLICIES_MAX, PolicyRecord
from blixard.model.tenant import SHARED
from blixard.security import cedar_warnings
from blixard.security.cedar_limits import exceeded_limit
from blixard.security.cedar_text import PolicyText
from blixard.security.policy import (
    BY_ROLE,
    DELEGABLE,
    TENANT_PERMISSIONS,
    Permission,
    Resource,
    has_permission,
)
from blixard.security.principal import Principal

DECISIONS_MAX = 8192
"""Size of the cache of authorization decisions."""

_FAILED_POLICY = re.compile(r"policy `(policy\d+)`")
WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_ENTITY_TYPES = {"vm": "Vm", "image": "Image", "volume": "Volume", "cluster": "Cluster"}


def _format_actions(permissions: Iterable[Permission]) -> str:
    return ", ".join(f'Action::"{permission.value}"' for permission in sorted(permissions))


def _default_set() -> dict[str, str]:
    """Return the role and tenant rules of `blixard.security.policy` as Cedar policies."""
    texts = {}
    for role in Role:
        actions = _format_actions(
            permission for permission in BY_ROLE if has_permission(role, permission)
        )
        texts[role.value] = (
            f"permit (principal, action in [{actions}], resource)\n"
            f'when {{ principal.role == "{role.value}" }};\n'
        )
    texts["tenants"] = (
        "forbid (principal, action, resource)\n"
        "unless {\n"
        "  principal.tenants.isEmpty() ||\n"
        f"  (action in [{_format_actions(TENANT_PERMISSIONS)}] &&\n"
        '   (resource.tenant == "" || principal.tenants.contains(resource.tenant) ||\n'
        f'    (resource.tenant == "{SHARED}" && action in Action::"read"))) ||\n'
        f"  (principal.delegated && action in [{_format_actions(DELEGABLE)}] &&\n"
        '   (resource.tenant == "" || principal.tenants.contains(resource.tenant)))\n'
        "};\n"
    )
    return texts


DEFAULT_SET = _default_set()


def schema(methods: Mapping[str, str]) -> str:
    """Return the Cedar schema.

    :param methods: the permission that each method requires, by method key.
    """
    resource_attributes = "name: String, tenant: String, node: String, labels: Set<String>"
    caller_attributes = (
        "kind: String, name: String, role: String, tenants: Set<String>, delegated: Bool"
    )
    applies = (
        "appliesTo { principal: Caller, resource: [Vm, Image, Volume, Cluster], "
        "context: { hour: Long, weekday: String } }"
    )
    lines = [
        f"entity Caller = {{ {caller_attributes} }};",
        *(f"entity {name} = {{ {resource_attributes} }};" for name in _ENTITY_TYPES.values()),
        *(f'action "{permission.value}" {applies};' for permission in BY_ROLE),
    ]
    groups = {permission.value for permission in BY_ROLE}
    lines += [
        f'action "{key}" in ["{permission}"] {applies};'
        for key, permission in methods.items()
        if permission in groups
    ]
    return "\n".join(lines)


def check_limits(text: str) -> None:
    """Raise INVALID_ARGUMENT if a policy text exceeds a limit. Blocking."""
    if limit := exceeded_limit(text):
        raise invalid("text", f"too complex: {limit}")


def check(text: str, methods: Mapping[str, str]) -> int:
    """Validate a policy text and return the number of policies in it. Blocking.

    :param methods: the permission that each method requires, by method key.
    :raises BlixardError: INVALID_ARGUMENT, with Cedar's message, if the text is not valid.
    """
    import cedarpy  # noqa: PLC0415 - see the module

    check_limits(text)
    heads, error = _compile(text)
    if error:
        problem = PolicyText(text).describe_syntax_error(error, _syntax_error)
        raise invalid("text", f"invalid Cedar syntax: {problem}")
    if not heads:
        raise invalid("text", "missing: at least one policy, as in forbid (...) when {...};")
    result = cedarpy.validate_policies(text, schema(_distinguishable_methods(text, methods)))
    if not result.validation_passed:
        found = PolicyText(text).describe_validation_errors(
            (issue.policy_id, issue.error) for issue in result.errors
        )
        problems = "; ".join(found[:5])
        raise invalid("text", f"the policy does not match the Cedar schema: {problems}")
    return len(heads)


def _distinguishable_methods(text: str, methods: Mapping[str, str]) -> dict[str, str]:
    """Return the methods that a text names, and one further method for each permission.

    Cedar validates each condition once per action, and the other methods would repeat a result.
    """
    import cedarpy  # noqa: PLC0415 - see the module

    document = cedarpy.policies_to_json_str(text)  # resolves escape sequences
    named = {key for key in methods if json.dumps(key) in document}
    others = {permission: key for key, permission in methods.items() if key not in named}
    return {key: methods[key] for key in sorted(named.union(others.values()))}


def warnings(text: str, callers: Collection[str]) -> tuple[str, ...]:
    """Return warnings about parts of valid policies that can never match. Blocking.

    See `blixard.security.cedar_warnings.warnings`.
    """
    return cedar_warnings.warnings(text, _parse(text), callers)


def compile_error(text: str) -> str:
    """Return why `PolicySet` cannot use a text, or ''. Blocking."""
    return _compile(text).error


def is_too_deep_for_json(text: str) -> bool:
    """Return whether a text compiles, but its JSON form does not. Blocking."""
    import cedarpy  # noqa: PLC0415 - see the module

    if compile_error(text):
        return False
    try:
        cedarpy.PolicySet.from_json_str(cedarpy.policies_to_json_str(text))
    except ValueError:
        return True
    return False


class _Compiled(NamedTuple):
    """A text's policies in Cedar's JSON form, without their conditions, or else an error."""

    heads: tuple[Any, ...] = ()
    error: str = ""


@lru_cache(maxsize=2 * POLICIES_MAX)
def _compile(text: str) -> _Compiled:
    if error := exceeded_limit(text) or _syntax_error(text):
        return _Compiled(error=error)
    # The JSON form of a long condition is nested too deeply for JSON parsers.
    return _Compiled(heads=tuple(_parse(PolicyText(text).without_conditions())))


def _syntax_error(text: str) -> str:
    import cedarpy  # noqa: PLC0415 - see the module

    try:
        parsed = cedarpy.PolicySet.from_str(text, release_gil=True)
    except ValueError as error:
        return str(error)
    return "templates (?principal, ?resource) are not supported" if parsed.templates() else ""


def _parse(text: str) -> list[Any]:
    """Parse a valid text into policies in Cedar's JSON form."""
    import cedarpy  # noqa: PLC0415 - see the module

    document = json.loads(cedarpy.policies_to_json_str(text))
    policies = document["staticPolicies"]  # keys sort as text, with policy10 before policy2
    return [policies[f"policy{number}"] for number in range(len(policies))]


class PolicySet:
    """The default set and the operator's policies, compiled. The constructor blocks.

    If one of the policies cannot be compiled, every question raises FAILED_PRECONDITION. The other
    policies alone could permit a call that this policy forbids.
    """

    def __init__(self, custom: Iterable[PolicyRecord]) -> None:
        import cedarpy  # noqa: PLC0415 - see the module

        self._refusal = ""
        self._names: dict[str, str] = {}
        """The name of each of the operator's policies, by Cedar's ID, which is its position."""
        self._permit_scopes: list[Any] = []
        texts = []
        for record in sorted(custom, key=lambda record: record.name):
            heads, error = _compile(record.text)
            if error:
                self._refusal = (
                    f"policy {record.name} cannot be compiled, so calls cannot be authorized: "
                    f"replace or delete the policy over a node's Unix socket: {error}"
                )
                break
            texts.append(record.text)
            for head in heads:
                self._names[f"policy{len(self._names)}"] = record.name
                if head["effect"] == "permit":
                    self._permit_scopes.append(head["action"])
        # The line break ends a comment at the end of a text.
        joined = "\n".join((*texts, *DEFAULT_SET.values()))
        self._set = cedarpy.PolicySet.from_str(joined, release_gil=True)
        self._is_authorized = cedarpy.is_authorized
        self.decide = lru_cache(maxsize=DECISIONS_MAX)(self._decide)

    def _check_complete(self) -> None:
        if self._refusal:
            raise BlixardError(Code.FAILED_PRECONDITION, self._refusal)

    def may_permit(self, action: str, permission: str) -> bool:
        """Return whether any of the operator's `permit` policies could apply to a method.

        Only the action scope of each policy is checked.
        """
        self._check_complete()
        return any(
            scope["op"] == "All"
            or any(
                entity["id"] in {action, permission}
                for entity in ([scope["entity"]] if "entity" in scope else scope["entities"])
            )
            for scope in self._permit_scopes
        )

    def _decide(
        self,
        principal: Principal,
        action: str,
        permission: str,
        resource: Resource,
        hours: int = 0,
    ) -> str | None:
        """Return None if the call is allowed, or else the reason for the denial.

        The reason is the name of the operator's policy that forbids the call, or '' if only the
        built-in role and tenant rules deny it.

        :param action: a method's key (``Service/Method``). For an action that is not an API method,
            the name of a permission.
        :param hours: the current time in full hours since 1970 (UTC).
        """
        self._check_complete()
        caller = {"type": "Caller", "id": f"{principal.kind}:{principal.name}"}
        resource_uid = {"type": _ENTITY_TYPES[resource.kind], "id": resource.name}
        group = {"type": "Action", "id": permission}
        action_uid = {"type": "Action", "id": action}
        attributes = {
            "kind": principal.kind,
            "name": principal.name,
            "role": "" if principal.role is None else principal.role.value,
            "tenants": list(principal.tenants),
            "delegated": principal.delegated,
        }
        resource_attributes = {
            "name": resource.name,
            "tenant": resource.tenant,
            "node": resource.node,
            "labels": list(resource.labels),
        }
        entities: list[dict[str, Any]] = [
            {"uid": caller, "attrs": attributes, "parents": []},
            {"uid": resource_uid, "attrs": resource_attributes, "parents": []},
            {"uid": group, "attrs": {}, "parents": []},
        ]
        if action_uid != group:
            entities.append({"uid": action_uid, "attrs": {}, "parents": [group]})
        context = {"hour": hours % 24, "weekday": WEEKDAYS[(hours // 24 + 3) % 7]}
        request = {
            "principal": caller,
            "action": action_uid,
            "resource": resource_uid,
            "context": context,
        }
        result = self._is_authorized(request, self._set, entities)
        # Deny the call if a policy fails to evaluate. Cedar itself skips such a policy, but the
        # policy might have forbidden the call.
        errors = result.diagnostics.errors
        if result.allowed and not errors:
            return None
        failed = self._own_names(
            found[1] for error in errors if (found := _FAILED_POLICY.search(error))
        )
        if result.allowed:
            return min(failed, default="that failed")
        return min(self._own_names(result.diagnostics.reasons) + failed, default="")

    def _own_names(self, policy_ids: Iterable[str]) -> list[str]:
        return [self._names[each] for each in policy_ids if each in self._names]
