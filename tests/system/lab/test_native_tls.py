"""Rate-limited migrations between hosts with Debian 13, one of which runs version 0.13.0."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from blixard.model.operation import DataPath, OperationState
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility.version import V0_13
from tests.system.lab.drains.guests import GuestMonitor
from tests.system.lab.moves.cluster import IMAGE, MEMORY_MIB, lab_environment
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.old_version import install_old_version

OLD, NEW, OTHER_NEW = "node1", "node2", "node3"
MONITOR_LOG = "/var/log/libvirt/monitor.log"

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


def log_monitor(host: Host) -> None:
    """Make libvirtd log its conversations with QEMU from now on."""
    host.run("virt-admin", "daemon-log-outputs", f"2:file:{MONITOR_LOG}")
    host.run("virt-admin", "daemon-log-filters", "2:qemu.qemu_monitor")


def multifd_channels(host: Host) -> int:
    """Return the channels of the logged migration; 0 if QEMU has sent nothing over multifd."""
    log = host.path(MONITOR_LOG).read_text()
    sent = max(map(int, re.findall(r'"multifd-bytes": *(\d+)', log)))
    requested = re.findall(r'"migrate-set-parameters".*"multifd-channels": *(\d+)', log)
    return int(requested[0]) if sent else 0


def test_rate_limited_migration_uses_multifd_or_the_tunnel(tmp_path: Path) -> None:
    package = extract_version(V0_13.commit, tmp_path / "old") / "blixard"

    def prepare(host: Host) -> None:
        if host.name == OLD:
            install_old_version(host, package, V0_13.version)

    with lab_environment("multifd", prepare=prepare) as cluster:
        client = cluster.client()
        spec = VmSpec(name="limited", image=IMAGE, memory_mib=MEMORY_MIB)
        client.create_vm(spec, power=Power.RUNNING, on_node=OLD)
        client.wait_vm(spec.name, [WaitCondition.RUNNING])
        with GuestMonitor(cluster, [spec.name]) as monitor:
            for source, target, path, channels in (
                (OLD, NEW, DataPath.TUNNEL, 0),
                (NEW, OTHER_NEW, DataPath.NATIVE, 1),
                (OTHER_NEW, OLD, DataPath.NATIVE, 1),
            ):
                host = cluster.hosts[source]
                log_monitor(host)
                started = client.migrate_vm(spec.name, target, mib_per_second=100)
                ended = client.wait_operation(started.id, timeout_seconds=TIMEOUT_S)
                assert ended.state is OperationState.COMPLETED, ended.message
                assert (ended.data_path.path, multifd_channels(host)) == (path, channels), ended
            monitor.check()
