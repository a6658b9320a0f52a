# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Stores the event source's position in a cluster's log, so that it survives a restart."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import NamedTuple


class Position(NamedTuple):
    """The last log entry that was delivered. An empty `cluster` matches any cluster."""

    cluster: str
    index: int


def load(path: Path) -> Position | None:
    """Return the saved position, or None if the file does not exist.

    :raises ValueError: if the file does not hold a position.
    """
    try:
        saved = json.loads(path.read_bytes())
        return Position(saved["cluster"], int(saved["index"]))
    except FileNotFoundError:
        return None
    except (KeyError, TypeError, ValueError):
        raise ValueError(
            f"index_file: {path} does not contain an index; remove the file, or use another path"
        ) from None


def save(path: Path, position: Position) -> None:
    """Save the position atomically."""
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(f"{path.name}.new")
    with new.open("w", encoding="utf-8") as file:
        json.dump(position._asdict(), file)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)
