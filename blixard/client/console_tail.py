"""Formats the end of a guest's console log for the error of a wait that has timed out.

scripts/write-generated copies this module into the collection.
"""

from __future__ import annotations

import re

GUEST_CONDITIONS = frozenset({"address", "agent", "cloud_init", "console", "stopped"})
"""The conditions that depend on the guest's software, so that its console can explain a timeout."""
READ_SECONDS = 10
TAIL_BYTES = 8192
LINES_SHOWN = 10
LINE_CHARS = 200

# Firmware and boot loaders position the cursor instead of ending a line.
_LINE_BREAKS = re.compile(r"[\r\n]|\x1b\[[0-9;]*H")
_ESCAPES = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|[\]P][^\x07\x1b]*|[ -/]*[0-~])")


def describe_console(log: bytes) -> str:
    """Quote the last lines. No control character of the guest may reach the caller's terminal."""
    lines = []
    for raw in _LINE_BREAKS.split(log.decode(errors="replace")):
        text = "".join(char if char.isprintable() else " " for char in _ESCAPES.sub("", raw))
        if text.strip():
            lines.append(f"  | {text.strip()[:LINE_CHARS]}")
    if not lines:
        return "The serial console has no output."
    return "\n".join(["The serial console ends with:", *lines[-LINES_SHOWN:]])
