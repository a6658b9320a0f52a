"""An Ignition configuration reaches a real guest, and does not keep the guest from migrating."""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.host.layout import VmFiles
from tests.hypervisor.agent_guests import ROOT, AgentGuest
from tests.hypervisor.libvirt.migration.test_live import count, pair, running
from tests.hypervisor.migration_hosts import LibvirtHostPair, PrivateHost
from tests.support.waiting import until

__all__ = ["pair"]
pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1200)]

SECRET = "join-token"
FILE = {"path": "/etc/token", "contents": {"source": f"data:,{SECRET}"}}
CONFIG = json.dumps({"ignition": {"version": "3.3.0"}, "storage": {"files": [FILE]}})
APPLY = """
depmod; rm -rf /sysroot /run/ignition*; mkdir -p /sysroot/etc/selinux
# Debian's build relabels the files that it has written, and this guest has no SELinux.
echo SELINUXTYPE=none >/sysroot/etc/selinux/config
printf '#!/bin/sh\\ncat\\n' >/bin/setfiles; chmod +x /bin/setfiles
for stage in fetch files; do
    ignition --platform qemu --root /sysroot --stage $stage --log-to-stdout >&2
done
cat /sysroot/etc/token /sys/firmware/qemu_fw_cfg/by_name/opt/org.flatcar-linux/config/raw
"""


def with_config(domain: Domain) -> Domain:
    assert domain.seed is not None
    return replace(domain, seed=replace(domain.seed, user_data=CONFIG), has_ignition=True)


def live_xml(host: PrivateHost, domain: Domain) -> str:
    return subprocess.check_output(["virsh", "-c", host.uri, "dumpxml", domain.uuid], text=True)


async def run_ignition(host: PrivateHost, domain: Domain) -> str:
    async def has_agent() -> bool:
        observed = await host.backend.observe(domain.uuid)
        return observed is not None and observed.agent_connected

    await until(has_agent, "the guest agent responds", seconds=240, poll_seconds=0.5)
    guest = AgentGuest(host.backend, domain.uuid, domain.name, real=True)
    result = await guest.run("sh", "-ec", APPLY, timeout_seconds=300)
    assert result.code == 0, result.stderr.decode()
    return result.stdout.decode()


async def test_ignition_applies_its_configuration_before_and_after_a_migration(
    pair: LibvirtHostPair,
) -> None:
    image = pair.source.root / "ignition.qcow2"
    build = [ROOT / "tests/hypervisor/ignition-image", image]
    await asyncio.to_thread(subprocess.run, build, check=True)
    shutil.copy(image, pair.target.root)
    domain = with_config(pair.source.domain(memory_mib=256))
    overlay = replace(domain.overlay, base_path=str(image), base_format="qcow2", size_bytes=1 << 28)
    domain = replace(domain, overlay=overlay)
    await pair.source.backend.define(domain)
    await pair.source.backend.start(domain.uuid)
    assert await run_ignition(pair.source, domain) == SECRET + CONFIG
    assert not VmFiles(Path(domain.directory)).ignition.stat().st_mode & 0o077
    assert SECRET not in live_xml(pair.source, domain)

    assert await pair.send(with_config(pair.on_target(domain)))
    await pair.target.backend.start(domain.uuid)
    assert await run_ignition(pair.target, domain) == SECRET + CONFIG


@pytest.mark.parametrize("live", [True, False], ids=["running", "saved"])
@pytest.mark.parametrize("booted_with", [True, False], ids=["removed", "added"])
async def test_guest_keeps_its_entries_after_a_change_of_the_user_data(
    pair: LibvirtHostPair, booted_with: bool, live: bool
) -> None:
    domain = await running(pair.source, has_ignition=booted_with)
    assert await count(pair.source, domain) == 1
    if not live:
        await pair.source.backend.snapshot_create(domain.uuid, "s1", "")
    domain = replace(domain, has_ignition=not booted_with, revision=domain.revision + 1)
    await pair.source.backend.define(domain)
    if not live:
        await asyncio.to_thread(pair.source.namespaces.inside, "virsh", "managedsave", domain.uuid)
    assert await pair.send(pair.on_target(domain), live=live)
    await pair.source.backend.undefine(domain.uuid, domain.directory)
    await pair.target.backend.start(domain.uuid)
    assert await count(pair.target, domain) == 2
    xml = live_xml(pair.target, domain)
    assert ("opt/com.coreos/config" in xml) == booted_with
    assert domain.directory not in xml
    if not live:
        await pair.target.backend.destroy(domain.uuid)
        await pair.target.backend.snapshot_revert(domain.uuid, "s1", run=True)
        assert await count(pair.target, domain) == 2
