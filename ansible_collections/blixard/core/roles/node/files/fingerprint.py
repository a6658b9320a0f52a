# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Compares what the role has set up on this host with the end of the last complete setup.

usage: fingerprint.py compare|record REQUEST

REQUEST is the role's variable blixard_fingerprint as JSON. The output is JSON too.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

COMMAND_SECONDS = 120


def describe_path(path: Path) -> list[object]:
    try:
        status = path.lstat()
    except (FileNotFoundError, NotADirectoryError):
        return []
    content = hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else ""
    return [status.st_mode, status.st_uid, status.st_gid, os.path.realpath(path), content]


def describe_output(command: dict[str, Any]) -> list[str]:
    try:
        result = subprocess.run(command["argv"], capture_output=True, text=True, timeout=COMMAND_SECONDS, check=False)
    except (FileNotFoundError, subprocess.TimeoutExpired):
        return []
    return re.findall(command.get("pattern", ".+"), result.stdout)


def fingerprint(request: dict[str, Any]) -> dict[str, object]:
    return {
        "the inventory or the version": request["inputs"],
        **{path: describe_path(Path(path)) for path in request["paths"]},
        **{name: describe_output(command) for name, command in request["commands"].items()},
    }


def compare(request: dict[str, Any]) -> dict[str, object]:
    """Return the names of the parts that differ, and the output of each command."""
    try:
        recorded = json.loads(Path(request["file"]).read_bytes())
    except (OSError, ValueError):
        return {"differences": ["the record"]}
    current = fingerprint(request)
    differences = [key for key, value in current.items() if recorded.get(key) != value]
    return {"differences": differences, **{name: current[name] for name in request["commands"]}}


def record(request: dict[str, Any]) -> None:
    """A partly written record is harmless, because it only causes a complete setup."""
    file = Path(request["file"])
    file.parent.mkdir(mode=0o755, exist_ok=True)
    file.touch(0o600)
    file.write_text(json.dumps(fingerprint(request)), "ascii")


if __name__ == "__main__":
    print(json.dumps({"compare": compare, "record": record}[sys.argv[1]](json.loads(sys.argv[2]))))
