# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Shares the state of a rolling run between Ansible's worker processes.

Reading the other hosts through hostvars would cost milliseconds for each host in each task, so the state is kept in
files that end with the run. Whatever must outlast the run is stored on the hosts and in the cluster.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from urllib.parse import quote

from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Host, Json, Node, Progress


@dataclass(frozen=True)
class HostState:
    """All that the run knows about a host. A host that could not be inspected has an `obstacle`."""

    host: Host
    node: Node
    obstacle: str = ""
    nodes: list[Json] = field(default_factory=list)
    """All nodes, as the host's daemon has listed them. Empty once the run is planned."""
    can_miss: int = 0
    time: float = 0
    progress: Progress = field(default_factory=Progress)
    step: Json | None = None
    """The step that was handed to a task file."""
    batch: list[str] = field(default_factory=list)
    is_concluding: bool = False
    tracked_tasks: str = ""
    baseline: Json | None = None
    findings: list[Json] = field(default_factory=list)
    record: Json | None = None
    accept: list[str] = field(default_factory=list)
    inspects_host: bool = False
    environment: dict[str, str] = field(default_factory=dict)


def parse_state(stored: Json) -> HostState:
    parts = {"host": Host(**stored["host"]), "node": Node(**stored["node"]), "progress": Progress(**stored["progress"])}
    return HostState(**{**stored, **parts})


class RunFiles:
    def __init__(self, directory: Path) -> None:
        directory.mkdir(exist_ok=True)
        self._directory = directory

    def load(self, hosts: Iterable[str]) -> dict[str, HostState]:
        """Return the states of these hosts. A host that had failed before the role began has none."""
        paths = {host: self._path(host) for host in hosts}
        return {host: parse_state(json.loads(path.read_text())) for host, path in paths.items() if path.exists()}

    def save(self, state: HostState) -> None:
        _replace(self._path(state.host.name), asdict(state))

    def load_plan(self) -> Json:
        plan: Json = json.loads((self._directory / "plan").read_text())
        return plan

    def save_plan(self, plan: Json) -> None:
        _replace(self._directory / "plan", plan)

    def _path(self, host: str) -> Path:
        return self._directory / f"host-{quote(host, safe='')}"


def _replace(path: Path, content: Json) -> None:
    staged = path.with_name(f"new-{path.name}")
    staged.write_text(json.dumps(content))
    staged.replace(path)
