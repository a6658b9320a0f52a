# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Builds task results for changes that the collection compares itself because the API has no dry run."""

from __future__ import annotations

import json
from typing import Mapping, Sequence


def diff(subject: str, before: Mapping | str | None, after: Mapping | str | None) -> dict:
    """Return an Ansible diff. None means that the object does not exist."""
    return {"before": _diff_text(before), "after": _diff_text(after), "before_header": subject, "after_header": subject}


def change_result(subject: str, before: Mapping | str | None, after: Mapping | str | None, check_mode: bool) -> dict:
    """Return ``changed``, ``diff`` and ``msg`` for a task that changes `subject` from `before` to `after`."""
    if before == after:
        done = "is already absent" if after is None else "is already up to date"
    else:
        done = "created" if before is None else "removed" if after is None else "updated"
        done = "would be " + done if check_mode else done
    return {"changed": before != after, "diff": diff(subject, before, after), "msg": f"{subject} {done}"}


def reset_warnings(subject: str, options: Sequence[str]) -> list[str]:
    """Return a warning for the options that lose their values because a task that replaces settings omits them."""
    if not options:
        return []
    return [f"{subject}: the task omits, and so resets, {', '.join(options)}. To keep a value, set it in the task"]


def _diff_text(value: Mapping | str | None) -> str:
    if value is None or isinstance(value, str):
        return value or ""
    return "".join(f"{key}: {json.dumps(item)}\n" for key, item in value.items())
