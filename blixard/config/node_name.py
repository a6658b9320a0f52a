"""Reads the name under which this host became a member of its cluster.

The cluster state is the authority for the name, but the settings are needed before the state can be
opened. The daemon therefore keeps a copy among the keys, which are replaced with the cluster.
"""

from __future__ import annotations

from pathlib import Path

NAME_FILE = "node-name"


def name_file(data_dir: Path) -> Path:
    """Return the path of the copy."""
    return data_dir / "pki" / NAME_FILE


def read_node_name(data_dir: Path) -> str:
    """Return the node's name; '' for a new node, or if this user cannot read the copy."""
    try:
        return name_file(data_dir).read_text(encoding="ascii").strip()
    except (OSError, ValueError):
        return ""
