"""Names the VMs that prevent the deletion of a resource."""

from __future__ import annotations

from collections.abc import Collection

from blixard.state.replay_levels import RELEASE_0_20_LEVEL

_NAMES_SHOWN = 10


def describe_users(names: Collection[str], level: int) -> str:
    """Return the first names, and the number of the others.

    :param level: the command's feature level. A refusal is stored, so old logs keep their text.
    """
    shown = sorted(names)[: _NAMES_SHOWN if level >= RELEASE_0_20_LEVEL else 1]
    more = f" and {len(names) - len(shown)} more" if len(names) > len(shown) else ""
    return f"{'VMs' if shown[1:] else 'VM'} {', '.join(shown)}{more}"
