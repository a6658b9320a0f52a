# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Lets the hosts that run one maintenance lock task see each other's requests.

The hosts share an owner, so the cluster cannot tell a further host of the batch from the owner's next step. Each host
has its own worker process, so the requests are kept in a file.
"""

from __future__ import annotations

import fcntl
import json
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from ansible import constants as C


class Batch:
    """The requests of the hosts that have already run the task."""

    def __init__(self, stored: dict, started: float) -> None:
        self.stored, self._started = stored, started

    @property
    def waited_seconds(self) -> float:
        """The time that this host has spent waiting for the other hosts."""
        return time.monotonic() - self._started

    @property
    def refusal(self) -> dict | None:
        """The result of a host that another owner has turned away while this host was waiting."""
        at, result = self.stored.get("refusal", (0, None))
        return result if at > self._started else None

    def granted_nodes(self, hosts: Sequence[str]) -> list[str]:
        granted = self.stored.get("granted", {})
        return sorted({node for host in hosts for node in granted.get(host, ())})

    def note_grant(self, host: str, nodes: Sequence[str]) -> None:
        self.stored.setdefault("granted", {})[host] = list(nodes)

    def note_refusal(self, result: dict) -> None:
        self.stored["refusal"] = (time.monotonic(), {key: result[key] for key in ("failed", "msg", "error")})


@contextmanager
def batch_of(task_id: str) -> Iterator[Batch]:
    """Yield the task's batch to one host at a time."""
    started = time.monotonic()
    with Path(C.DEFAULT_LOCAL_TMP, f"maintenance-lock-{task_id}").open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        batch = Batch(json.loads(file.read() or "{}"), started)
        yield batch
        file.truncate(0)
        json.dump(batch.stored, file)
