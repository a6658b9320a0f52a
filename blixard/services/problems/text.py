"""Formats lists for the texts of problems, which must stay short in a large cluster."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping

_NAMES_SHOWN = 5
_REASONS_SHOWN = 3


def join_names(names: Collection[str]) -> str:
    """Return the first names in sorted order, and the number of the other names."""
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(sorted(names)[:_NAMES_SHOWN]) + more


def join_reasons(reason_by_name: Mapping[str, str]) -> str:
    """Return the first distinct reasons, each after the names to which it applies."""
    names_by_reason = defaultdict(list)
    for name, reason in sorted(reason_by_name.items()):
        names_by_reason[reason].append(name)
    parts = [f"{join_names(names)}: {reason}" for reason, names in names_by_reason.items()]
    return "; ".join(parts[:_REASONS_SHOWN]) + ("; ..." if len(parts) > _REASONS_SHOWN else "")
