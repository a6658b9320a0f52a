"""The tasks that tolerate an unreachable host let the play continue.

Ansible ends a play at an unreachable host, despite `ignore_unreachable`, if the task has `run_once`
or the play has `any_errors_fatal`.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.collection.conftest import ROOT, Play

COLLECTION = ROOT / "ansible_collections/blixard/core"


@pytest.fixture
def inventory(tmp_path: Path) -> Iterator[str]:
    """The host `dead` has a port that refuses connections, and `alive` is this machine."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        (tmp_path / "hosts").write_text(
            "[blixard]\n"
            f"dead ansible_host=127.0.0.1 ansible_port={reserved.getsockname()[1]}\n"
            "alive ansible_connection=local\n"
            "[blixard:vars]\n"
            "ansible_become=false\n"
            "ansible_python_interpreter={{ ansible_playbook_python }}\n"
        )
        yield f"--inventory={tmp_path}/hosts"


def test_recover_shows_a_plan_although_a_host_is_unreachable(play: Play, inventory: str) -> None:
    output = play(COLLECTION / "playbooks/recover.yml", inventory, "--check").stdout
    assert "5. plan ID" in output, output


@pytest.mark.parametrize("file", ["cluster/tasks/join", "etcd/tasks/survey", "relay/tasks/node"])
def test_query_of_another_host_continues_without_that_host(
    play: Play, inventory: str, file: str
) -> None:
    tasks = yaml.safe_load((COLLECTION / f"roles/{file}.yml").read_text())
    keywords = ("run_once", "ignore_unreachable", "ignore_errors", "any_errors_fatal")
    query = {"ansible.builtin.ping": None, "delegate_to": "{{ item }}", "loop": ["dead"]}
    queries = [
        query | {key: task[key] for key in keywords if key in task}
        for task in tasks
        if task.get("ignore_unreachable")
    ]
    block = [*queries, {"ansible.builtin.debug": {"msg": "continued"}}]
    done = play([{"block": block, "any_errors_fatal": True}], inventory, "--limit=alive")
    assert queries and "continued" in done.stdout and done.returncode == 0, done.stdout
