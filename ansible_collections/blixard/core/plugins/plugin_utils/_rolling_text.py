# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""The phrases that the plan and the report of a rolling run share."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence

from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Json

RESUMED_REASON = "unfinished in an earlier run"


def counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def duration(seconds: float) -> str:
    """Format a duration, such as ``41 s``, ``12 min`` or ``3 h 20 min``."""
    if seconds < 120:
        return f"{seconds:.0f} s"
    minutes = round(seconds / 60)
    return f"{minutes} min" if minutes < 120 else f"{minutes // 60} h {minutes % 60} min"


def drain_reasons(reboot_reasons: Sequence[str], outdated_vms: Sequence[str]) -> list[str]:
    """Return the reasons for a reboot or, without any, the reason for a drain alone."""
    if reboot_reasons or not outdated_vms:
        return list(reboot_reasons)
    return [f"{counted(len(outdated_vms), 'guest')} in an outdated QEMU"]


def held_back(updates: Sequence[Json]) -> str:
    names = ", ".join(f"{update['name']} {update['new']} ({update['reason']})" for update in updates)
    return names and f"{counted(len(updates), 'update')} held back: {names}"


def wrapped(title: str, items: Sequence[str]) -> list[str]:
    """Return an indented list that breaks only between its items."""
    text = ", ".join(item.replace(" ", "\0") for item in items)
    lines = textwrap.wrap(text, 100, initial_indent=f"  {title}: ", subsequent_indent="    ", break_on_hyphens=False, break_long_words=False)
    return [line.replace("\0", " ") for line in lines]
