"""A guest that AppArmor confines boots from an arriving image, and switches to the local file."""

from __future__ import annotations

import os
import shlex
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.errors import BlixardError
from blixard.model.image import ImageRules, ImageStreaming
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.real_host import (
    TIMEOUT_SECONDS,
    RealHost,
    denials,
    in_guest,
    resetting_after_deadlock,
)
from tests.support.programs.daemon import ROOT
from tests.system.real_host.conftest import GUEST_IMAGE
from tests.system.real_host.test_stock_debian import assert_confined_on_kvm

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

NAME, SOURCE = "streams", "source"
SOURCE_SETTINGS = {
    "node.name": SOURCE,
    "node.data_dir": "/var/tmp/source/data",
    "node.run_dir": "/var/tmp/source/run",
    "vm.backend": "fake",
    "transport.grpc.bind_address": "127.0.0.1:0",
    "transport.http.bind_address": "127.0.0.1:0",
    "cluster.bind_address": "127.0.0.1:7012",
    "p2p.bind_address": "127.0.0.1:7013",
    "migration.bind_address": "127.0.0.1:0",
    "cluster.join": "127.0.0.1:8001",
    "cluster.join_token_file": "/var/tmp/source/token",
}
LIMIT_LOOPBACK = "tc qdisc replace dev lo root tbf rate {mbits}mbit burst 256kb latency 1s"
BOOT_MBITS = 16
"""The firmware polls the disk while it loads 18 MB. The host's clock counts instructions, so each
second of that wait takes about 20 real seconds, and a lower rate makes the test very slow."""
BOOTED_MBITS = 2
"""Keeps the padding from arriving while the test examines the streaming guest."""
PADDING_MIB = 96


@pytest.fixture
def node(host: RealHost, client: Client, tmp_path: Path) -> Iterator[str]:
    """The packaged daemon's node. Only a second daemon on the same host has the image."""
    (packaged,) = client.nodes().nodes
    token, _ = client.create_enrolment(role=MemberRole.AGENT)
    flags = " ".join(f"--set {key}={value}" for key, value in SOURCE_SETTINGS.items())
    host.run(
        f"mkdir /var/tmp/source && umask 077 && echo {shlex.quote(token)} >/var/tmp/source/token &&"
        f" systemd-run --unit {SOURCE} -p Type=notify -p TimeoutStartSec=30min"
        f" blixardd --config /dev/null {flags}"
    )
    try:
        image = tmp_path / "image"
        subprocess.run([ROOT / "scripts" / "guest-image", GUEST_IMAGE], check=True)
        subprocess.run(["qemu-img", "convert", "-O", "raw", GUEST_IMAGE, image], check=True)
        with image.open("ab") as file:
            file.write(os.urandom(PADDING_MIB << 20))
        client.set_image_rules(ImageRules(predict=False), ["predict"])
        client.upload_image(image, NAME, "1")
        client.pin_image(NAME, "1", on=[SOURCE])
        list(client.watch_image_transfers(NAME, until_done=True, timeout_seconds=TIMEOUT_SECONDS))
        client.drop_image_copy(NAME, "1", node=packaged.name)
        yield packaged.name
    finally:
        with suppress(BlixardError):
            client.delete_vm(NAME, force=True)
            client.wait_vm(NAME, (WaitCondition.ABSENT,), timeout_seconds=900)
        host.run(f"systemctl stop {SOURCE}; rm -r /var/tmp/source")
        client.remove_member(SOURCE, data_lost=True)


def test_confined_guest_streams_and_switches(host: RealHost, client: Client, node: str) -> None:
    spec = VmSpec(
        name=NAME, image=f"{NAME}:1", memory_mib=256, image_streaming=ImageStreaming.ENABLED
    )
    host.run(LIMIT_LOOPBACK.format(mbits=BOOT_MBITS))
    try:
        uuid = client.create_vm(spec, power=Power.RUNNING, on_node=node).uuid
        with resetting_after_deadlock(NAME):
            client.wait_vm(NAME, (WaitCondition.AGENT,), timeout_seconds=1800)
        host.run(LIMIT_LOOPBACK.format(mbits=BOOTED_MBITS))
        assert client.vm(NAME).status.streaming
        assert_confined_on_kvm(host, NAME)
        in_guest(client, NAME, "echo streamed | dd of=/dev/vda seek=1 conv=fsync")
        host.run("systemctl restart blixardd")
    finally:
        host.run("tc qdisc del dev lo root")
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while client.vm(NAME).status.streaming:
        assert time.monotonic() < deadline, client.vm(NAME).status.message
        time.sleep(2)  # no wait condition covers this

    # QEMU reopens its files during a migration, so the profile must name the new files.
    profile = host.run(f"cat /etc/apparmor.d/libvirt/libvirt-{uuid}.files")
    assert f"{uuid}/root.qcow2" in profile
    assert client.vm(NAME).image_sha256 in profile
    client.create_snapshot(NAME, "local")
    client.wait_snapshot(NAME, "local", timeout_seconds=900)
    client.wait_vm(NAME, (WaitCondition.AGENT,), timeout_seconds=900)
    read = "dd if=/dev/vda skip=1 count=1 iflag=direct 2>/dev/null | head -n1"
    assert in_guest(client, NAME, read) == "streamed"
    # QEMU may reopen a file that it is closing after libvirt has withdrawn its access.
    closed_files = ("streaming.qcow2", "switch.scratch")
    assert [line for line in denials(host) if not any(map(line.__contains__, closed_files))] == []
