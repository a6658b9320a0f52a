"""The order in which the node role restarts daemons, with stand-ins for systemctl and the CLI."""

from __future__ import annotations

import re
from pathlib import Path

import msgspec
import pytest

from blixard.model.cluster import Member, MemberState
from blixard.model.requests import ListMembersReply
from tests.collection.conftest import Play

pytestmark = pytest.mark.slow

NODES = ("node1", "node2", "node3")
BLIXARD = """#!/bin/sh
cd "$(dirname "$0")"
if grep -qsx "$REPAIRED_BY" restarts; then cat healthy.json; else cat "$NODE.json"; fi
"""
SYSTEMCTL = """#!/bin/sh
case $1 in
show) printf 'LoadState=loaded\\nActiveState=active\\n' ;;
restart) echo "$NODE" >>"$(dirname "$0")/restarts" ;;
esac
"""


def status(leader: str, *unreachable: str) -> bytes:
    states = dict.fromkeys(NODES, MemberState.READY)
    states |= dict.fromkeys(unreachable, MemberState.UNREACHABLE)
    members = tuple(Member(name=name, votes=True, state=state) for name, state in states.items())
    return msgspec.json.encode(ListMembersReply(members=members, leader=leader))


@pytest.mark.parametrize(
    ("repaired_by", "warned"),
    [("node3", []), pytest.param("nothing", ["node1", "node2"], marks=pytest.mark.long)],
)
def test_node_that_is_cut_off_restarts_first(
    play: Play, tmp_path: Path, repaired_by: str, warned: list[str]
) -> None:
    for name, script in (("blixard", BLIXARD), ("systemctl", SYSTEMCTL)):
        (tmp_path / name).write_text(script)
        (tmp_path / name).chmod(0o755)
    for name, reply in (
        ("healthy", status("node2")),
        ("node1", status("node2", "node3")),
        ("node2", status("node2", "node3")),
        ("node3", status("", "node1", "node2")),
    ):
        (tmp_path / f"{name}.json").write_bytes(reply)
    variables = {
        "ansible_python_interpreter": "{{ ansible_playbook_python }}",
        "blixard_member": "{{ inventory_hostname }}",
        "blixard_outdated": NODES,
        "blixard_runs_guard": False,
        "blixard_quorum_attempts": 2,
    }
    task = {
        "ansible.builtin.import_role": {"name": "blixard.core.node", "tasks_from": "restart_order"},
        "environment": {
            "PATH": f"{tmp_path}:/usr/bin:/bin",
            "NODE": "{{ inventory_hostname }}",
            "BLIXARD_ENDPOINT": f"unix://{tmp_path}/api.sock",
            "REPAIRED_BY": repaired_by,
        },
    }
    extra = msgspec.json.encode(variables).decode()
    result = play([task], "-i", ",".join(NODES), "-c", "local", "-e", extra)
    assert result.returncode == 0, result.stdout + result.stderr
    first, *others = (tmp_path / "restarts").read_text().split()
    assert (first, sorted(others)) == ("node3", ["node1", "node2"])
    assert sorted(re.findall(r"no quorum while (\w+) restarts", result.stdout)) == warned
