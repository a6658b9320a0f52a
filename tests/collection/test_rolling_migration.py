"""The playbook blixard.core.rolling_migration: its steps on each host, and their order."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from ansible_collections.blixard.core.tests.unit.api_server import ApiServer
from tests.collection.conftest import Begin
from tests.collection.fake_cluster import SmallCluster
from tests.collection.hosts import Hosts
from tests.support.programs.stand_in_guest import stand_in_guest

pytestmark = pytest.mark.slow
NUMBERS_AS_TEXT = "blixard_health_timeout=600 blixard_recovery_timeout=600 blixard_at_once=1"
NAMES = ("node1", "node2", "node3")


@pytest.fixture
def cluster(api: ApiServer) -> SmallCluster:
    return SmallCluster(api, *NAMES)


@pytest.fixture
def hosts(api: ApiServer, cluster: SmallCluster, begin: Begin, tmp_path: Path) -> Hosts:
    return Hosts(tmp_path, begin, dict.fromkeys(NAMES, api.endpoint))


def test_run_is_planned_executed_and_idempotent(cluster: SmallCluster, hosts: Hosts) -> None:
    cluster.leader = "node1"
    cluster.put("web1", "node1", home="node1")
    cluster.put("db1", "node2")
    hosts.need_reboot(["node1", "node2"])
    code, planned = hosts.run("--check")
    assert code == 0, planned
    assert (cluster.calls, hosts.reboots) == ([], [])
    assert re.search(r"(?m)^ +web1 to node2: 1.0 GiB$", planned)
    assert "pinned: 4 migrations, 4.0 GiB, about 40 s" in planned
    assert "none:   3 migrations, 3.0 GiB, about 30 s" in planned

    report = hosts.root / "report.json"
    code, done = hosts.run("-e", NUMBERS_AS_TEXT, blixard_report=str(report))
    assert code == 0, done
    assert hosts.reboots == ["node2", "node1"], "the leader comes last"
    assert cluster.calls == [
        *(("drain", "node2"), ("return", "node2")),
        *(("drain", "node1"), ("return", "node1")),
    ]
    assert (cluster.on("node1"), cluster.on("node2")) == ({"web1"}, {"db1"})
    outcomes = {item["host"]: item for item in json.loads(report.read_text())}
    assert {name: item["result"] for name, item in outcomes.items()} == {
        "node1": "done",
        "node2": "done",
        "node3": "nothing to do",
    }
    assert [step["name"] for step in outcomes["node1"]["return"]["steps"]] == ["web1"]
    assert re.search(r"node1 +done +- +1 in 10 s .* a new kernel", done)

    code, again = hosts.run(blixard_report=str(report))
    assert code == 0, again
    assert again.count("changed=0 failed=0") == len(NAMES)
    for item in json.loads(report.read_text()):
        earlier = outcomes[item["host"]]
        assert item["run_at"] > earlier["run_at"]
        assert item == earlier | {"run_at": item["run_at"]}


@pytest.mark.long
def test_preflight_failures_are_reported_before_any_host_is_changed(
    cluster: SmallCluster, hosts: Hosts
) -> None:
    cluster.put("gpu1", "node3")
    cluster.unmovable["gpu1"] = "it has a device of its host"
    hosts.need_reboot(["node1", "node3"])
    (hosts.root / "node2" / "guests").write_text("uuid-gpu1 migrating\n5b0e legacy\n")
    report = hosts.root / "report.json"
    report.write_text('[{"result": "done"}]')
    code, done = hosts.run(blixard_after_tasks="nowhere.yml", blixard_report=str(report))
    assert code != 0
    assert results(report) == ["failed"] * 3 and "running: legacy" in report.read_text()
    assert (cluster.calls, hosts.reboots) == ([], [])
    assert "missing task files" in done
    assert "node2: guests that Blixard does not manage are running: legacy" in done
    assert "node3: VM gpu1: it has a device of its host" in done


@pytest.mark.long
def test_a_report_without_a_directory_is_an_obstacle(cluster: SmallCluster, hosts: Hosts) -> None:
    hosts.need_reboot(["node1"])
    code, done = hosts.run(blixard_report=str(hosts.root / "missing" / "report.json"))
    assert code != 0 and "blixard_report: the controller has no directory" in done, done
    assert (cluster.calls, hosts.reboots) == ([], [])


@pytest.mark.long
def test_failed_host_stops_the_run_and_the_next_run_resumes_there(
    cluster: SmallCluster, hosts: Hosts
) -> None:
    cluster.put("web1", "node1")
    hosts.need_reboot(["node1", "node2"])
    tasks = hosts.root / "firmware.yml"
    tasks.write_text("- {name: Flash it, ansible.builtin.fail: {msg: no such device}}\n")

    code, done = hosts.run(blixard_before_tasks=str(tasks))
    assert code != 0
    assert "Flash it: no such device. The node is active again." in done
    assert re.search(r"node2 +not reached", done)
    assert ("drain", "node1") not in cluster.calls

    code, done = hosts.run(blixard_drained_tasks=str(tasks))
    assert code != 0
    assert "no such device. The node stays cordoned: repair the cause, and run the playbook" in done
    assert cluster.nodes["node1"]["state"] == "drained"
    assert hosts.reboots == []

    # While node1 is drained, node2's VMs may not fit elsewhere. That must not block the resumed
    # run.
    cluster.put("db1", "node2")
    cluster.unmovable["db1"] = "no other node has room"
    code, output = hosts.run("--check")
    assert code == 0, output
    del cluster.unmovable["db1"]

    # Ansible now runs on node1, so node1 comes last and the next run returns it to service.
    code, done = hosts.run(blixard_steering_host="node1", blixard_deferred_reboot_seconds=0)
    assert code == 0, done
    assert re.search(r"node2 +done", done) and re.search(r"node1 +reboots", done)
    assert cluster.nodes["node1"]["state"] == "drained"
    code, done = hosts.run()
    assert code == 0, done
    assert hosts.reboots == ["node2", "node1"]
    assert len(re.findall("earlier failure at .*no such device", done)) == 2
    assert "interrupted after" not in done
    assert {node["state"] for node in cluster.nodes.values()} == {"active"}


@pytest.mark.long
def test_no_further_host_is_changed_while_a_replica_has_not_recovered(
    cluster: SmallCluster, hosts: Hosts
) -> None:
    lagging = {"kind": "replication_lagging", "subject": "vm/db1", "node": "node3"}
    lagging |= {"summary": "VM db1 has too few current replicas", "detail": "", "remedy": ""}
    cluster.problems = lambda: [lagging] if hosts.reboots else []
    hosts.need_reboot(["node2"])
    for _ in range(2):
        code, done = hosts.run(blixard_recovery_timeout=1)
        assert code != 0 and lagging["summary"] in done, done
        assert hosts.reboots == ["node2"]
        assert cluster.nodes["node2"]["state"] == "active"
        assert "The node is active again" in done
        hosts.need_reboot(["node1"])


@pytest.mark.long
def test_next_host_is_not_drained_while_ceph_needs_it(
    cluster: SmallCluster, hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    programs = {
        "systemctl": "echo ceph-osd@3.service loaded active running",
        "ceph": f"[ ! -e {hosts.root}/reboots ] || exit 16",
    }
    for name, script in programs.items():
        (hosts.root / name).write_text(f"#!/bin/sh\n{script}\n")
        (hosts.root / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(hosts.root), prepend=os.pathsep)
    cluster.leader = "node3"
    hosts.need_reboot(NAMES)
    code, done = hosts.run(blixard_wait_for_ceph=True, blixard_ceph_timeout=0)
    assert code != 0 and "Ceph does not allow osd.3 to stop" in done, done
    assert hosts.reboots == ["node1"]
    assert ("drain", "node2") not in cluster.calls


@pytest.mark.long
def test_guests_in_an_outdated_qemu_migrate_without_a_reboot(
    cluster: SmallCluster, hosts: Hosts
) -> None:
    cluster.put("web1", "node1")
    cluster.put("db1", "node2")
    variables = {"blixard_migrate_outdated": True, "blixard_qemu_runtime_directory": "{{ here }}"}
    with (
        stand_in_guest(hosts.root / "node1", "uuid-web1", outdated=True),
        stand_in_guest(hosts.root / "node2", "uuid-db1", outdated=False),
        stand_in_guest(hosts.root / "node2", "unmanaged", outdated=True),
    ):
        code, done = hosts.run(**variables)
    assert code == 0, done
    assert (cluster.calls, hosts.reboots) == ([("drain", "node1"), ("return", "node1")], [])
    assert re.search(r"node1 +done .* 1 guest in an outdated QEMU", done)


@pytest.mark.long
def test_host_that_does_not_come_back_is_not_reported_as_rebooted(hosts: Hosts) -> None:
    hosts.need_reboot(["node1"])
    code, done = hosts.run(
        "--limit=node1", blixard_reboot_command="/bin/true", blixard_reboot_timeout=1
    )
    assert code != 0
    assert "0 of 1 hosts rebooted" in done
    assert re.search(r"node1: the host did not come back .* run the playbook again", done), done
    assert "uncordon" not in done


@pytest.mark.long
def test_a_resumed_run_does_not_repeat_a_requested_reboot(
    cluster: SmallCluster, hosts: Hosts
) -> None:
    cluster.leader = "node3"
    tasks = hosts.root / "firmware.yml"
    tasks.write_text("- {ansible.builtin.fail: {}, when: inventory_hostname == 'node2'}\n")
    request = {"blixard_reboot_reason": "firmware", "blixard_reboot_check_tasks": ""}
    code, done = hosts.run(blixard_after_tasks=str(tasks), **request)
    assert code != 0 and hosts.reboots == ["node1", "node2"], done
    code, done = hosts.run(**request)
    assert (code, hosts.reboots) == (0, list(NAMES)), done
    code, done = hosts.run(**request)
    assert (code, hosts.reboots) == (0, [*NAMES, *NAMES]), done


def results(report: Path) -> list[str]:
    return [item["result"] for item in json.loads(report.read_text())]


@pytest.mark.long
def test_a_host_that_the_approved_plan_omits_is_not_changed(
    cluster: SmallCluster, hosts: Hosts
) -> None:
    report = hosts.root / "report.json"
    hosts.need_reboot(["node1", "node2"])
    code, done = hosts.run(blixard_approved_hosts=[])
    assert code != 0 and (cluster.calls, hosts.reboots) == ([], []), done
    code, done = hosts.run("-e", "blixard_approved_hosts=node2,node9", blixard_report=str(report))
    assert "not in the inventory: node9" in " ".join(done.split())
    assert code != 0 and "the approved plan omits it" in done, done
    assert (hosts.reboots, results(report)) == (
        ["node2"],
        ["not approved", "done", "nothing to do"],
    )


@pytest.mark.long
@pytest.mark.parametrize("reboots_before_the_fault", [1, 2])
def test_a_late_fault_stops_the_run_and_is_reported_for_its_host(
    cluster: SmallCluster, hosts: Hosts, reboots_before_the_fault: int
) -> None:
    """The fault appears on node1 when node2 is drained, or when node2 has rebooted."""
    skew = {"kind": "clock_skew", "subject": "node/node1", "node": "node1"}
    skew |= {"summary": "the clock is wrong", "detail": "", "remedy": ""}
    is_last_step = reboots_before_the_fault == 2

    def has_fault() -> bool:
        return len(hosts.reboots) == 2 if is_last_step else ("drain", "node2") in cluster.calls

    cluster.leader = "node3"
    cluster.problems = lambda: [skew] if has_fault() else []
    hosts.need_reboot(["node1", "node2"])
    report = hosts.root / "report.json"
    code, done = hosts.run(blixard_health_timeout=2, blixard_report=str(report))
    assert code != 0 and "node1 has become worse after its turn" in done, done
    assert results(report) == ["failed", "done" if is_last_step else "stopped", "nothing to do"]
    assert cluster.nodes["node1"]["state"] == "cordoned"

    code, done = hosts.run(blixard_health_timeout=2)
    assert code != 0 and "-e blixard_accept=clock_skew/node/node1" in done, done
    assert len(hosts.reboots) == reboots_before_the_fault


@pytest.mark.long
def test_a_reason_that_outlasts_the_reboot_stops_the_run(hosts: Hosts) -> None:
    tasks = hosts.root / "always.yml"
    tasks.write_text("- ansible.builtin.set_fact: {blixard_reboot_reason: old firmware}\n")
    code, done = hosts.run(blixard_reboot_check_tasks=str(tasks))
    assert code != 0 and "the reason remains: old firmware" in done, done
    assert len(hosts.reboots) == 1
    code, done = hosts.run(
        f"--limit={hosts.reboots[0]}",
        blixard_reboot_check_tasks=str(tasks),
        blixard_accept="reboot-reason",
    )
    assert code == 0, done


@pytest.mark.long
def test_an_operators_cordon_during_the_run_stands(cluster: SmallCluster, hosts: Hosts) -> None:
    def cordon_node2_during_the_first_turn() -> list[dict[str, str]]:
        if hosts.reboots == ["node1"]:
            cluster.nodes["node2"].update(state="cordoned", reason="bad DIMM")
        return []

    cluster.problems = cordon_node2_during_the_first_turn
    cluster.put("db1", "node2", home="node2")
    hosts.need_reboot(["node1", "node2"])
    code, done = hosts.run()
    assert (code, hosts.reboots) == (0, ["node1", "node2"]), done
    assert (cluster.nodes["node2"]["reason"], cluster.on("node2")) == ("bad DIMM", set())
    assert "Still open: node2: an operator's cordon stands (bad DIMM)" in done
    assert "other nodes: db1. To return them, run 'blixard node return node2 --uncordon" in done
