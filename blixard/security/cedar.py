"""Validates and evaluates Cedar policies: the built-in `DEFAULT_SET` and the operator's own.

cedarpy is imported on first use, because the import is slow and most clusters have no policies.

A feature level is a version number for the features that every node of the cluster supports. Newer
levels add attributes to the Cedar schema.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from typing import Any

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.governing import PolicyRecord
from blixard.model.replicated.commands import (
    FEATURE_LEVEL,
    POLICY_WORDS_LEVEL,
    TEAMS_LEVEL,
    TENANTS_LEVEL,
)
from blixard.model.tenant import SHARED
from blixard.security import cedar_warnings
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

_FAILED_POLICY = re.compile(r"policy `own/([^/`]+)/")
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


def schema(methods: Mapping[str, str], *, level: int = FEATURE_LEVEL) -> str:
    """Return the Cedar schema that nodes at feature level `level` support.

    :param methods: the permission that each method requires, by method key.
    """
    is_old_schema = level < POLICY_WORDS_LEVEL
    resource_attributes = "name: String, tenant: String"
    resource_attributes += "" if is_old_schema else ", node: String, labels: Set<String>"
    context = "" if is_old_schema else ", context: { hour: Long, weekday: String }"
    caller_attributes = "kind: String, name: String, role: String, tenants: Set<String>"
    caller_attributes += "" if level < TEAMS_LEVEL else ", delegated: Bool"
    applies = f"appliesTo {{ principal: Caller, resource: [Vm, Image, Volume, Cluster]{context} }}"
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


def check(text: str, methods: Mapping[str, str], field: str = "text") -> int:
    """Validate a policy text and return the number of policies in it. Blocking.

    :param methods: the permission that each method requires, by method key.
    :raises BlixardError: INVALID_ARGUMENT, with Cedar's message, if the text is not valid.
    """
    import cedarpy  # noqa: PLC0415 - see the module

    try:
        found = _parse(text)
    except ValueError as error:
        problem = PolicyText(text).describe_syntax_error(str(error), _parse_error)
        raise invalid(field, f"invalid Cedar syntax: {problem}") from error
    if not found:
        raise invalid(field, "missing: at least one policy, as in forbid (...) when {...};")
    result = cedarpy.validate_policies(text, schema(methods))
    if not result.validation_passed:
        found = PolicyText(text).describe_validation_errors(
            (issue.policy_id, issue.error) for issue in result.errors
        )
        problems = "; ".join(found[:5])
        raise invalid(field, f"the policy does not match the Cedar schema: {problems}")
    return len(found)


def required_level(text: str, methods: Mapping[str, str]) -> int:
    """Return the feature level that all nodes need for a valid policy text. Blocking.

    If a policy used an attribute that a node does not know, the policy would fail to evaluate
    there, and that node would deny every call.
    """
    import cedarpy  # noqa: PLC0415 - see the module

    for level in (TENANTS_LEVEL, POLICY_WORDS_LEVEL):
        if cedarpy.validate_policies(text, schema(methods, level=level)).validation_passed:
            return level
    return TEAMS_LEVEL


def warnings(text: str, callers: Collection[str]) -> tuple[str, ...]:
    """Return warnings about parts of valid policies that can never match. Blocking.

    See `blixard.security.cedar_warnings.warnings`.
    """
    return cedar_warnings.warnings(text, _parse(text), callers)


def _parse_error(text: str) -> str:
    try:
        _parse(text)
    except ValueError as error:
        return str(error)
    return ""


def _parse(text: str) -> list[Any]:
    """Parse a text into policies in Cedar's JSON form.

    :raises ValueError: if it is invalid.
    """
    import cedarpy  # noqa: PLC0415 - see the module

    document = json.loads(cedarpy.policies_to_json_str(text))
    if document["templates"]:
        raise ValueError("templates (?principal, ?resource) are not supported")
    policies = document["staticPolicies"]  # keys sort as text, with policy10 before policy2
    return [policies[f"policy{number}"] for number in range(len(policies))]


class PolicySet:
    """The default set and the operator's policies, compiled. The constructor blocks."""

    def __init__(self, custom: Iterable[PolicyRecord]) -> None:
        import cedarpy  # noqa: PLC0415 - see the module

        policies: dict[str, Any] = {}
        texts = [("", name, text) for name, text in DEFAULT_SET.items()]
        texts += [("own", record.name, record.text) for record in custom]
        for kind, name, text in texts:
            try:
                parsed = _parse(text)
            except ValueError as error:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"this version cannot parse policy {name}, so calls cannot be authorized: "
                    f"delete the policy over a node's Unix socket: {error}",
                ) from error
            policies |= {f"{kind}/{name}/{index}": policy for index, policy in enumerate(parsed)}
        document = {"staticPolicies": policies, "templates": {}, "templateLinks": []}
        self._set = cedarpy.PolicySet.from_json_str(json.dumps(document))
        self._is_authorized = cedarpy.is_authorized
        self.decide = lru_cache(maxsize=DECISIONS_MAX)(self._decide)
        self._permit_scopes = [
            parsed["action"]
            for key, parsed in policies.items()
            if key.startswith("own/") and parsed["effect"] == "permit"
        ]

    def may_permit(self, action: str, permission: str) -> bool:
        """Return whether any of the operator's `permit` policies could apply to a method.

        Only the action scope of each policy is checked.
        """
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
        failed = _FAILED_POLICY.findall(" ".join(result.diagnostics.errors))
        if result.allowed and not result.diagnostics.errors:
            return None
        if result.allowed:
            return min(failed, default="that failed")
        forbidding = [
            key.split("/")[1] for key in result.diagnostics.reasons if key.startswith("own/")
        ]
        return min(forbidding + failed, default="")
