"""Validates the metadata and the replica placement in image requests."""

from __future__ import annotations

import re
from collections.abc import Mapping

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.image import ImageRules, Placing
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule, check_fields, if_given
from blixard.observability.redaction import is_secret_key, redact_text

METADATA_ENTRIES_MAX = 64
METADATA_BYTES_MAX = 16 * 1024
SELECTORS_MAX = 64
REPLICAS_MAX = 1000
COUNT_MAX = 10_000
_KNOWN_SECRET = re.compile(
    r"\b(?:AKIA[0-9A-Z]{16}|gh[pousr]_\w{30,}|glpat-[\w-]{20,}|xox[abprs]-[\w-]{10,}"
    r"|eyJ[\w-]{10,}\.eyJ[\w-]{10,}\.[\w-]{10,})"
)
"""Matches AWS, GitHub, GitLab and Slack keys, and JSON web tokens, by their prefixes."""
_URL_PASSWORD = re.compile(r"://[^/\s:@]*:[^/\s@]+@")


def check_metadata(given: Mapping[str, str]) -> None:
    """Validate image metadata.

    :raises BlixardError: INVALID_ARGUMENT. Values that look like secrets are rejected too, because
        anyone who can see the image can read its metadata.
    """
    v.string_map(given, "metadata", entries=METADATA_ENTRIES_MAX)
    size = sum(len(key.encode()) + len(value.encode()) for key, value in given.items())
    if size > METADATA_BYTES_MAX:
        raise invalid("metadata", f"too large ({size} bytes): the maximum is {METADATA_BYTES_MAX}")
    for key, value in given.items():
        secret_match = _KNOWN_SECRET.search(value) or _URL_PASSWORD.search(value)
        if secret_match or is_secret_key(key) or redact_text(value) != value:
            raise invalid(
                f"metadata.{key}",
                "looks like a secret, and everyone who can see the image can read its metadata: "
                "remove this entry",
            )


def check_selectors(value: tuple[str, ...], field: str) -> None:
    """Validate node selectors: a name, a label or `*`.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if len(value) > SELECTORS_MAX:
        raise invalid(field, f"too many selectors ({len(value)}): the maximum is {SELECTORS_MAX}")
    for selector in value:
        key, is_label, text = selector.partition("=")
        if is_label:
            v.string_map({key: text}, field, entries=1)
        elif selector != "*":
            v.vm_name(selector, field)


def count_rule(maximum: int) -> Rule:
    def check(value: int, field: str) -> None:
        if not 0 <= value <= maximum:
            raise invalid(field, f"{value} is out of range: 0 to {maximum}")

    return Rule(check, {"minimum": 0, "maximum": maximum})


def mask_rule(fields: tuple[str, ...]) -> Rule:
    def check(value: tuple[str, ...], field: str) -> None:
        for name in value:
            if name not in fields:
                raise invalid(field, f"{v.shown(name)} is not one of {', '.join(fields)}")

    return Rule(check, {"items": {"type": "string", "enum": list(fields)}})


METADATA = Rule(
    lambda value, field: check_metadata(value), v.string_maps(METADATA_ENTRIES_MAX).keywords
)
SELECTORS = Rule(check_selectors, {"maxItems": SELECTORS_MAX})
REPLICA_COUNT = count_rule(REPLICAS_MAX)
PLACEMENT_FIELDS = {"pins": SELECTORS, "prefetch": SELECTORS, "replicas": REPLICA_COUNT}
PLACEMENT_MASK = mask_rule(Placing.__struct_fields__)
PLACEMENT = if_given(Rule(lambda value, field: check_fields(value, PLACEMENT_FIELDS, f"{field}.")))
IMAGE_RULES = {
    "replicas": REPLICA_COUNT,
    "unused_days": count_rule(COUNT_MAX),
    "versions": count_rule(COUNT_MAX),
}
RULES_MASK = mask_rule(ImageRules.__struct_fields__)
RULES = Rule(lambda value, field: check_fields(value, IMAGE_RULES, f"{field}."))


def check_has_selectors(request: r.PrefetchVmImageRequest | r.PinVmImageRequest) -> None:
    """Require at least one node selector, unless the request cancels or unpins."""
    is_removal = request.unpin if isinstance(request, r.PinVmImageRequest) else request.cancel
    if not request.on and not is_removal:
        raise invalid("on", "missing: a node name, a label as KEY=VALUE, or * for all nodes")


def check_transfer_filter(
    request: r.ListImageTransfersRequest | r.WatchImageTransfersRequest,
) -> None:
    """Reject a version without an image name."""
    if request.version and not request.name:
        raise invalid("name", "missing: an image name is required when a version is given")


def check_image_rules(request: r.SetImageRulesRequest) -> None:
    """Require at least one replica."""
    if "replicas" in request.update_mask and request.rules.replicas < 1:
        raise invalid("rules.replicas", f"{request.rules.replicas} is too small: the minimum is 1")
