"""The playbook blixard.core.rolling_migration: what it does with which host, and in which order."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from ansible_collections.blixard.core.tests.unit.api_server import ApiServer
from tests.collection.conftest import Begin
from tests.collection.fake_cluster import SmallCluster
from tests.collection.hosts import Hosts

pytestmark = pytest.mark.slow
NAMES = ("node1", "node2", "node3")


@pytest.fixture
def cluster(api: ApiServer) -> SmallCluster:
    return SmallCluster(api, *NAMES)


@pytest.fixture
def hosts(api: ApiServer, cluster: SmallCluster, begin: Begin, tmp_path: Path) -> Hosts:
    return Hosts(tmp_path, begin, dict.fromkeys(NAMES, api.endpoint))


def test_a_run(cluster: SmallCluster, hosts: Hosts) -> None:
    """What it would do, what it does, and that it has nothing to do then."""
    cluster.leader = "node1"
    cluster.put("web1", "node1", home="node1")
    cluster.put("db1", "node2")
    hosts.need_reboot(["node1", "node2"])
    code, planned = hosts.run("--check")
    assert code == 0, planned
    assert (cluster.calls, hosts.reboots) == ([], [])
    assert "web1 to node2: 1.0 GiB" in planned
    assert "pinned: 4 moves, 4.0 GiB, about 40 s" in planned
    assert "none:   3 moves, 3.0 GiB, about 30 s" in planned

    report = hosts.root / "report.json"
    code, done = hosts.run(blixard_report=str(report))
    assert code == 0, done
    assert hosts.reboots == ["node2", "node1"], "the leader comes last"
    assert cluster.calls == [
        *(("drain", "node2"), ("return", "node2")),
        *(("drain", "node1"), ("return", "node1")),
    ]
    assert cluster.on("node1") == {"web1"}
    outcomes = {one["host"]: one for one in json.loads(report.read_text())}
    assert {name: one["result"] for name, one in outcomes.items()} == {
        "node1": "done",
        "node2": "done",
        "node3": "nothing to do",
    }
    assert [step["name"] for step in outcomes["node1"]["return"]["steps"]] == ["web1"]
    assert re.search(r"node1 +done +- +2 in 10 s .* a new kernel", done)

    code, again = hosts.run()
    assert code == 0, again
    assert again.count("changed=0 failed=0") == len(NAMES)


def test_what_is_in_the_way_is_said_before_a_host_is_touched(
    cluster: SmallCluster, hosts: Hosts
) -> None:
    cluster.put("gpu1", "node3")
    cluster.stuck["gpu1"] = "it has a device of its host"
    hosts.need_reboot(["node1", "node3"])
    (hosts.root / "node2" / "guests").write_text("uuid-gpu1 on-its-way\n5b0e legacy\n")
    code, done = hosts.run(blixard_after_tasks="nowhere.yml")
    assert code != 0
    assert (cluster.calls, hosts.reboots) == ([], [])
    assert "files that are not there" in done
    assert "node2: guests run there that are not Blixard's: legacy" in done
    assert "node3: VM gpu1: it has a device of its host" in done


@pytest.mark.long
def test_a_host_that_fails_ends_the_run_which_then_goes_on_there(
    cluster: SmallCluster, hosts: Hosts
) -> None:
    cluster.put("web1", "node1")
    hosts.need_reboot(["node1", "node2"])
    tasks = hosts.root / "firmware.yml"
    tasks.write_text("- {name: Flash it, ansible.builtin.fail: {msg: no such device}}\n")

    code, done = hosts.run(blixard_before_tasks=str(tasks))
    assert code != 0
    assert "Flash it: no such device. It takes VMs again." in done
    assert re.search(r"node2 +not reached", done)
    assert ("drain", "node1") not in cluster.calls

    code, done = hosts.run(blixard_drained_tasks=str(tasks))
    assert code != 0
    assert "no such device. It takes no VMs until: blixard node uncordon node1" in done
    assert cluster.nodes["node1"]["state"] == "drained"
    assert hosts.reboots == []

    # While node1 is out, node2 may have no room for its VMs: that is no reason not to go on.
    cluster.put("db1", "node2")
    cluster.stuck["db1"] = "no other node has room"
    code, said = hosts.run("--check")
    assert code == 0, said
    del cluster.stuck["db1"]

    # It is also where the run is steered from: that one comes last, and the next run finishes it.
    code, done = hosts.run(blixard_steering_host="node1", blixard_last_words_seconds=0)
    assert code == 0, done
    assert re.search(r"node2 +done", done) and re.search(r"node1 +reboots", done)
    assert cluster.nodes["node1"]["state"] == "drained"
    code, done = hosts.run()
    assert code == 0, done
    assert hosts.reboots == ["node2", "node1"]
    assert {node["state"] for node in cluster.nodes.values()} == {"active"}
