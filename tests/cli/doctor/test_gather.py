"""Fact gathering on this host, checked against known values, and the complete doctor command."""

from __future__ import annotations

import asyncio
import grp
import json
import os
import socket
from datetime import UTC, datetime
from pathlib import Path

import pytest

from blixard.cli.doctor import gather, listeners
from blixard.cli.doctor.networks import network_facts
from blixard.config.loader import load
from blixard.security import pki
from blixard.security.node_identity import NodeIdentity
from tests.cli.conftest import Run
from tests.support.programs.daemon import DaemonProcess

MOUNTS = """\
22 1 8:1 / / rw - ext4 /dev/sda1 rw
30 22 0:25 / /var rw,nosuid shared:5 - xfs /dev/sdb rw
31 30 0:26 / /var/lib\\040x rw - btrfs /dev/sdc rw
32 30 0:27 / /var/lib rw - tmpfs tmpfs rw
33 30 0:28 / /var/lib rw - zfs pool rw
"""


@pytest.mark.parametrize(
    ("path", "kind"),
    [
        ("/", "ext4"),
        ("/various", "ext4"),
        ("/var", "xfs"),
        ("/var/log", "xfs"),
        ("/var/lib x/y", "btrfs"),
        ("/var/lib/blixard", "zfs"),
    ],
)
def test_file_system_of_a_path(path: str, kind: str) -> None:
    assert gather.filesystem_of(path, MOUNTS) == kind


def test_listener_of_a_port_and_its_process() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        taken = server.getsockname()[1]
        (found,) = listeners.ports({"transport.http.bind_address": taken})
    assert found.listening
    assert f"(pid {os.getpid()})" in found.process
    assert not found.is_blixard
    (free,) = listeners.ports({"transport.http.bind_address": taken})
    assert (free.listening, free.process) == (False, "")
    assert listeners.ports({"transport.http.bind_address": 0}) == ()


def test_only_listening_sockets_are_listeners() -> None:
    table = (
        "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt uid timeout\n"
        "   0: 0100007F:1F41 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 77 1\n"
        "   1: 0100007F:1F42 0100007F:9999 01 00000000:00000000 00:00000000 00000000 0 0 78 1\n"
    )
    assert listeners.listening_inodes([table, table.replace("77", "79")]) == {8001: {"77", "79"}}


def test_path_facts_have_the_mode_and_owner(tmp_path: Path) -> None:
    path = tmp_path / "x"
    path.touch()
    path.chmod(0o640)
    found = gather.path_facts(str(path))
    assert (found.mode, found.group) == (0o640, grp.getgrgid(path.stat().st_gid).gr_name)
    assert gather.path_facts(str(tmp_path / "absent")).mode is None


def test_storage_of_a_missing_directory_uses_its_nearest_parent(tmp_path: Path) -> None:
    found = gather.storage(str(tmp_path / "a" / "b"))
    assert found.checked_path == str(tmp_path)
    assert 0 < found.free_bytes <= found.total_bytes
    assert found.direct_io is not None
    assert list(tmp_path.iterdir()) == []


def test_certificate_facts_have_the_expiry_or_a_problem(tmp_path: Path) -> None:
    assert gather.certificate(str(tmp_path)).not_after is None
    created = pki.ensure(
        tmp_path / "pki",
        identity=NodeIdentity(cluster_id="c", name="n", number=1),
        names=["h"],
        now=datetime.now(UTC),
    )
    assert gather.certificate(str(tmp_path)).not_after == created.not_after
    (tmp_path / "pki" / "node.pem").write_text("garbage")
    assert gather.certificate(str(tmp_path)).problem


def test_config_facts_report_a_missing_or_invalid_file(tmp_path: Path) -> None:
    path = tmp_path / "b.toml"
    found, settings = gather.config(path)
    assert not found.present
    assert settings == load(None, {}, {}).settings
    path.write_text('[vm]\nbackend = "fake"\n[nod]\nx = 1\n')
    found, settings = gather.config(path)
    assert found.present
    assert any("nod" in problem for problem in found.problems)
    path.write_text('[vm]\nbackend = "fake"\n')
    found, settings = gather.config(path)
    assert (found.problems, settings.vm.backend) == ((), "fake")


def test_software_and_membership_of_this_host() -> None:
    found = gather.software("qemu:///no-such-thing")
    assert found.qemu_img.startswith("qemu-img version")
    assert found.libvirt == ""
    assert found.libvirt_problem
    access = gather.access(
        load(None, {}, {"node.group": grp.getgrgid(os.getgid()).gr_name}).settings
    )
    assert access.group_exists
    assert access.in_session
    gone = gather.access(load(None, {}, {"node.group": "bxd-no-such"}).settings)
    assert not gone.group_exists


@pytest.mark.libvirt
def test_libvirt_version_is_gathered() -> None:
    found = gather.software("qemu:///system")
    assert found.libvirt_problem == ""
    assert found.libvirt.count(".") == 2
    assert found.hypervisor.startswith("QEMU ")


def config_of(daemon: DaemonProcess, tmp_path: Path) -> Path:
    path = tmp_path / "node.toml"
    path.write_text(
        f'[node]\ndata_dir = "{daemon.data_dir}"\nrun_dir = "{daemon.run_dir}"\n'
        '[transport.http]\nbind_address = "127.0.0.1:0"\n'
        '[transport.grpc]\nbind_address = "127.0.0.1:0"\n[vm]\nbackend = "fake"\n'
    )
    return path


async def test_doctor_passes_with_a_running_daemon_and_fails_without(
    daemon: DaemonProcess, tmp_path: Path, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("BLIXARD_ENDPOINT")
    config = str(config_of(daemon, tmp_path))
    got = await run("doctor", "--config", config, "--output", "json")
    by_check = {load["check"]: load for load in json.loads(got.out)}
    assert by_check["daemon"]["level"] == "ok", got.out
    assert by_check["certificate"]["level"] == "ok"
    assert by_check["socket"]["message"].startswith(str(daemon.run_dir))
    await asyncio.to_thread(daemon.stop)
    got = await run("doctor", "--config", config)
    assert got.code == 1
    (line,) = [line for line in got.out.splitlines() if " daemon " in line]
    assert line.startswith("FAIL")
    assert "-> systemctl start blixardd" in line


async def test_a_bad_configuration_fails(run: Run, tmp_path: Path) -> None:
    path = tmp_path / "b.toml"
    path.write_text("[vm]\nbackend = 7\n")
    got = await run("doctor", "--config", str(path), "--no-probe")
    assert got.code == 1
    assert "FAIL  config" in got.out
    assert "vm.backend" in got.out


def test_bridges_are_detected_from_sysfs(tmp_path: Path) -> None:
    (tmp_path / "br0" / "bridge").mkdir(parents=True)
    (tmp_path / "eth0").mkdir()
    flags = {"networks": "lan=br0,wan=eth0,dmz=br1", "vm.nat_subnet": "10.217.9.0/24"}
    found = network_facts(load(None, {}, flags).settings, tmp_path)
    assert dict(found.bridges) == {"lan": "br0", "wan": "eth0", "dmz": "br1"}
    assert found.missing == ("dmz", "wan")
    assert (found.nat_subnet, found.colliding_route) == ("10.217.9.0/24", "")
