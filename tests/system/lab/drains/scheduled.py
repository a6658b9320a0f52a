"""A playbook that somebody has scheduled: it says where each VM belongs, time and again."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.system.lab.drains.playbook import Playbook
from tests.system.lab.moves.cluster import IMAGE, MEMORY_MIB, Stand


@contextmanager
def scheduled(stand: Stand, homes: Mapping[str, str]) -> Iterator[list[int]]:
    """Run it until the end of the block; how many tasks have changed something in each run.

    :param homes: the node of each VM.
    """
    task = {
        "name": "Have the VM where it belongs",
        "blixard.core.blixard_vm": {
            "name": "{{ item.key }}",
            "image": f"{IMAGE}:1",
            "memory": f"{MEMORY_MIB}MiB",
            "node": "{{ item.value }}",
            "state": "started",
        },
        "loop": "{{ homes | dict2items }}",
    }
    play = {"hosts": "localhost", "connection": "local", "gather_facts": False, "tasks": [task]}
    changed, failures, over = list[int](), list[Exception](), threading.Event()

    def repeat(path: Path) -> None:
        try:
            while not over.is_set():
                with Playbook(stand, path, {"homes": dict(homes)}, from_here=True) as run:
                    run.succeeds()
                    changed.append(sum(run.changed.values()))
        except Exception as error:  # it is raised where the block ends
            failures.append(error)

    with TemporaryDirectory() as directory:
        path = Path(directory) / "scheduled.yml"
        path.write_text(json.dumps([play]))
        repeats = threading.Thread(target=repeat, args=[path])
        repeats.start()
        try:
            yield changed
        finally:
            over.set()
            repeats.join()
    if failures:
        raise failures[0]
