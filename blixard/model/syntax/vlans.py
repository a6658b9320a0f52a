"""Parses and formats lists of VLAN IDs, such as ``10,20-29``."""

from __future__ import annotations

import re
from collections.abc import Iterable
from itertools import groupby

from blixard.model.errors import invalid
from blixard.model.network import VLAN_MAX

PATTERN = r"[0-9]{1,4}(-[0-9]{1,4})?(,[0-9]{1,4}(-[0-9]{1,4})?){0,4093}"


def parse_vlans(text: str, field: str = "trunk") -> frozenset[int]:
    """Return the IDs in a list; none for ''.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    text = ",".join(part.strip() for part in text.split(","))
    if text and not re.fullmatch(PATTERN, text):
        raise invalid(field, "expected VLAN IDs and ranges, such as 10,20-29")
    ids: set[int] = set()
    for part in set(filter(None, text.split(","))):
        first, _, last = part.partition("-")
        if not 1 <= int(first) <= int(last or first) <= VLAN_MAX:
            raise invalid(field, f"{part} is not a VLAN ID or a rising range from 1 to {VLAN_MAX}")
        ids.update(range(int(first), int(last or first) + 1))
    return frozenset(ids)


def vlan_ranges(ids: Iterable[int]) -> list[str]:
    """Return the IDs in rising order, with consecutive IDs joined into ranges."""
    ranges = []
    for _, pairs in groupby(enumerate(sorted(ids)), key=lambda pair: pair[1] - pair[0]):
        run = [vlan for _, vlan in pairs]
        ranges.append(str(run[0]) if len(run) == 1 else f"{run[0]}-{run[-1]}")
    return ranges
