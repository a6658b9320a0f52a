"""A guest migrates live between a node of version 0.10.0 and a node of this version."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import wait_until
from tests.system.lab.drains.guests import GuestMonitor
from tests.system.lab.moves.cluster import IMAGE, MEMORY_MIB, lab_environment
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.invariants import placement_problems
from tests.system.lab.moves.old_version import OLD_COMMIT, install_old_version

OLD_NODE, NEW_NODE = "node1", "node2"

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


def test_a_guest_migrates_live_in_both_directions(tmp_path: Path) -> None:
    package = extract_version(OLD_COMMIT, tmp_path / "old") / "blixard"

    def prepare(host: Host) -> None:
        # This node bootstraps the cluster, so the cluster keeps the old feature level.
        if host.name == OLD_NODE:
            install_old_version(host, package)

    with lab_environment("versions", prepare=prepare) as cluster:
        client = cluster.client()
        versions = {member.name: member.version for member in client.members().members}
        assert versions[OLD_NODE] == "0.10.0" != versions[NEW_NODE]
        spec = VmSpec(name="mixed", image=IMAGE, memory_mib=MEMORY_MIB)
        client.create_vm(spec, power=Power.RUNNING, on_node=OLD_NODE)
        client.wait_vm(spec.name, [WaitCondition.RUNNING])
        with GuestMonitor(cluster, [spec.name]) as watch:
            for target in (NEW_NODE, OLD_NODE):
                cluster.migrate(client.vm(spec.name), target)
                wait_until(
                    lambda: not any(placement_problems(cluster, spec.name)),
                    f"one guest, on {target}",
                )
            watch.check()
