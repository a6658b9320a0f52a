"""A scheduled playbook that repeatedly declares the node of each VM."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.system.lab.drains.playbook import Playbook
from tests.system.lab.moves.cluster import IMAGE, MEMORY_MIB, LabEnvironment


@contextmanager
def scheduled(env: LabEnvironment, homes: Mapping[str, str]) -> Iterator[list[int]]:
    """Repeat the playbook while the block runs, and yield the number of changed tasks per run.

    :param homes: the node of each VM.
    """
    task = {
        "name": "Declare the VM's node",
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
    changed, failures, stop = list[int](), list[Exception](), threading.Event()

    def repeat(path: Path) -> None:
        try:
            while not stop.is_set():
                with Playbook(env, path, {"homes": dict(homes)}, local=True) as run:
                    run.succeeds()
                    changed.append(sum(run.changed.values()))
        except Exception as error:  # raised again when the block ends
            failures.append(error)

    with TemporaryDirectory() as directory:
        path = Path(directory) / "scheduled.yml"
        path.write_text(json.dumps([play]))
        repeats = threading.Thread(target=repeat, args=[path])
        repeats.start()
        try:
            yield changed
        finally:
            stop.set()
            repeats.join()
    if failures:
        raise failures[0]
