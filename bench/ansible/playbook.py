"""Runs ansible-playbook and measures its processor time."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import yaml

from bench.report import CannotMeasure
from tests.support.programs.daemon import ROOT


def play(root: Path, task: Mapping[str, object] | None, **variables: str) -> float:
    """Run a play with one task or none. Return its CPU seconds, including child processes."""
    head = {"name": "Measure", "hosts": "all", "gather_facts": False}
    tasks = [] if task is None else [{"name": "Loop", **task}]
    book, log = root / "play.yml", root / "play.log"
    book.write_text(yaml.safe_dump([{**head, "tasks": tasks}]))
    program = Path(sys.executable).parent / "ansible-playbook"
    if not program.exists():
        raise CannotMeasure(f"there is no {program}: install ansible-core")
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(root),
        "LC_ALL": "C.UTF-8",
        "ANSIBLE_CONFIG": str(ROOT / "ansible.cfg"),
        "ANSIBLE_HOME": str(root / "ansible"),
        **variables,
    }
    with log.open("wb") as output:
        process = subprocess.Popen(
            [program, book], cwd=root, env=environment, stdout=output, stderr=output
        )
        _, status, resources = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode != 0:
        raise CannotMeasure(f"ansible-playbook exited with {process.returncode}: {log.read_text()}")
    return resources.ru_utime + resources.ru_stime
