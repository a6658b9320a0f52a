"""Finds expressions in valid Cedar policies that can never match. Does no I/O.

An example is a comparison with a caller or role that does not exist.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Sequence
from difflib import get_close_matches
from typing import Any

from blixard.model.cluster import Role
from blixard.security.cedar_text import PolicyText

_SESSION_KINDS = ("link", "oidc")
"""The kinds of caller whose names become known only at sign-in."""
_CALLER_KINDS = ("token", "certificate", *_SESSION_KINDS)
"""The kinds of caller to which policies apply."""
_ATTRIBUTE_VALUES = {"role": tuple(role.value for role in Role), "kind": _CALLER_KINDS}
"""Caller attributes with a fixed set of values."""
_SUGGESTIONS_MAX = 5


def warnings(text: str, policies: Sequence[Any], callers: Collection[str]) -> tuple[str, ...]:
    """Return a warning, with valid alternatives, for each expression that can never match.

    :param policies: the policies in Cedar's JSON form, in the order of the text.
    :param callers: the names of all tokens and certificates.
    """
    policy_text, messages = PolicyText(text), dict[str, None]()
    for number, policy in enumerate(policies):
        for fragment, reason in _node_warnings(policy, callers):
            messages[f"{policy_text.locate(fragment, number)}: {fragment} {reason}"] = None
    return tuple(messages)


def _node_warnings(node: Any, callers: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield each fragment of the syntax tree `node` that can never match, with the reason."""
    if isinstance(node, list):
        for child in node:
            yield from _node_warnings(child, callers)
    if not isinstance(node, dict):
        return
    if isinstance(node.get("id"), str) and "type" in node:
        yield from _entity_warnings(node["type"], node["id"], callers)
    for operator in ("==", "!=", "contains"):
        if isinstance(sides := node.get(operator), dict):
            yield from _comparison_warnings(sides["left"], sides["right"])
            yield from _comparison_warnings(sides["right"], sides["left"])
    for child in node.values():
        yield from _node_warnings(child, callers)


def _entity_warnings(kind: str, name: str, callers: Collection[str]) -> Iterator[tuple[str, str]]:
    fragment = f"{kind}::{json.dumps(name, ensure_ascii=False)}"
    if kind == "Image" and ":" not in name:
        yield fragment, f'matches no image: include the version, as in Image::"{name}:1"'
    if kind != "Caller":
        return
    origin, colon, caller_name = name.partition(":")
    if colon and origin not in _CALLER_KINDS:
        yield (
            fragment,
            "is not subject to policies, which apply only to tokens, certificates and sessions",
        )
    elif not colon:
        yield (
            fragment,
            f'matches no caller: write Caller::"token:{name}" or Caller::"certificate:{name}"',
        )
    elif origin not in _SESSION_KINDS and caller_name not in callers:
        yield fragment, f"matches no existing caller: {_suggest_callers(caller_name, callers)}"


def _suggest_callers(name: str, callers: Collection[str]) -> str:
    suggestions = (
        get_close_matches(name, callers, _SUGGESTIONS_MAX) or sorted(callers)[:_SUGGESTIONS_MAX]
    )
    return (
        f"known callers include {', '.join(suggestions)}"
        if suggestions
        else "there are no tokens or certificates"
    )


def _comparison_warnings(attribute: Any, values: Any) -> Iterator[tuple[str, str]]:
    """Warn if a caller attribute is compared with a value that the attribute can never have."""
    access = attribute.get(".") if isinstance(attribute, dict) else None
    if (
        not access
        or access["left"] != {"Var": "principal"}
        or access["attr"] not in _ATTRIBUTE_VALUES
    ):
        return
    known = _ATTRIBUTE_VALUES[access["attr"]]
    for element in values.get("Set", [values]):
        value = element.get("Value")
        if isinstance(value, str) and value not in known:
            fragment = json.dumps(value, ensure_ascii=False)
            yield fragment, f"is not a valid {access['attr']}: expected one of {', '.join(known)}"
