"""A night with a held package, new microcode, an operator's cordon and Ctrl-C has a true report."""

from __future__ import annotations

import json
import platform
from pathlib import Path

import pytest

from blixard.model.operation import OperationKind, OperationState
from blixard.model.placement import NodeState
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.waiting import wait_until
from tests.system.lab.drains.nodes import boot_ids, rebooted_hosts, states
from tests.system.lab.drains.playbook import RUN_SECONDS
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.rolling.cluster import rolling_lab
from tests.system.lab.rolling.updates import Updates

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

FIRST, SECOND, THIRD = NAMES


def test_the_second_run_reports_the_whole_night(tmp_path: Path) -> None:
    with rolling_lab("patch-night", guests_on=NAMES) as lab:
        env, client, report = lab.env, lab.env.cluster_client, tmp_path / "report.json"
        unpinned = lab.add_guest("")
        places = {vm.spec.name: vm.node for vm in client.list_vms()}
        microcode = Updates(env.hosts.values(), "demo-microcode")
        held = Updates([env.first], "demo-ssl")
        env.first.run("apt-mark", "hold", held.name)
        for updates in (microcode, held):
            updates.publish("true")  # like Debian's microcode, they request no reboot
        before, earlier = boot_ids(env), {operation.id for operation in client.operations()}
        variables = {"blixard_upgrade": "running", "blixard_report": str(report)}

        with lab.roll(**variables) as run:
            run.wait_for_output(f"{FIRST} is drained")
            client.cordon_node(THIRD, reason="bad DIMM")
            wait_until(
                lambda: states(env)[SECOND] is not NodeState.ACTIVE or run.is_over,
                "the second drain begins",
                RUN_SECONDS,
            )
            assert not run.is_over, run.tail
            run.interrupt()
        assert rebooted_hosts(env, before) == [FIRST]
        assert {outcome["result"] for outcome in json.loads(report.read_text())} == {"unknown"}

        with lab.roll(**variables) as run:
            output = run.fails()
        print(output)
        assert rebooted_hosts(env, before) == list(NAMES)
        assert (microcode.updated_hosts(), held.updated_hosts()) == (list(NAMES), [])
        cordons = {node.name: node.reason for node in client.nodes().nodes if node.reason}
        assert cordons == {THIRD: "bad DIMM"}
        now = {vm.spec.name: vm.node for vm in client.list_vms()}
        assert THIRD not in now.values()
        assert all(now[name] == node for name, node in places.items() if node != THIRD), unpinned
        lab.check_pings()

        outcomes = json.loads(report.read_text())
        assert [outcome["result"] for outcome in outcomes] == ["incomplete", "done", "done"]
        versions = {"old": str(microcode.version - 1), "new": str(microcode.version)}
        for outcome in outcomes:
            assert outcome["package_versions"] == [{"name": microcode.name, **versions}]
            assert outcome["kernel"] == {"old": platform.release(), "new": platform.release()}
            assert outcome["rebooted"] and microcode.name in outcome["why"][0]
        waiting = f"1 update held back: {held.name} {held.version} (on hold)"
        cordon = "an operator's cordon stands (bad DIMM)"
        (absent,) = outcomes[2]["notes"]
        assert "guest3" in absent and f"blixard node return {THIRD} --uncordon --all" in absent
        assert [outcome["open"] for outcome in outcomes] == [[waiting], [], [cordon, absent]]
        assert f"Still open: {FIRST}: {waiting}. {THIRD}: {cordon}" in output
        reported = [
            (each["vm"], each["source"], each["target"], each["downtime_ms"])
            for outcome in outcomes
            for each in outcome["migrations"]
        ]
        happened = [
            (each.name, each.source, each.target, each.progress.downtime_ms)
            for each in client.operations()
            if (each.kind, each.state) == (OperationKind.MIGRATE_VM, OperationState.COMPLETED)
            and each.id not in earlier
        ]
        assert reported and sorted(reported) == sorted(happened)
