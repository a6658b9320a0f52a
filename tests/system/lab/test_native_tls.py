"""Rate-limited migrations between hosts with Debian 13 use native TLS with multifd."""

from __future__ import annotations

import re

import pytest

from blixard.model.operation import DataPath, OperationState
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.drains.guests import GuestMonitor
from tests.system.lab.moves.cluster import IMAGE, MEMORY_MIB, lab_environment
from tests.system.lab.moves.host import Host

SOURCE, TARGET = "node1", "node2"
MONITOR_LOG = "/var/log/libvirt/monitor.log"
LIMIT_MIB_PER_SECOND = 50
"""One connection reaches this rate, even if it compresses."""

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


def test_rate_limited_migration_uses_multifd() -> None:
    with lab_environment("multifd") as cluster:
        client = cluster.client()
        spec = VmSpec(name="limited", image=IMAGE, memory_mib=MEMORY_MIB)
        client.create_vm(spec, power=Power.RUNNING, on_node=SOURCE)
        client.wait_vm(spec.name, [WaitCondition.RUNNING])
        with GuestMonitor(cluster, [spec.name]) as monitor:
            host = cluster.hosts[SOURCE]
            log_monitor(host)
            started = client.migrate_vm(spec.name, TARGET, mib_per_second=LIMIT_MIB_PER_SECOND)
            ended = client.wait_operation(started.id, timeout_seconds=TIMEOUT_S)
            assert ended.state is OperationState.COMPLETED, ended.message
            assert (ended.data_path.path, multifd_channels(host)) == (DataPath.NATIVE, 1), ended
            monitor.check()
