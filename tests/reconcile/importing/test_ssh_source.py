"""The node reads a locked source VM through sshd and qemu-nbd, and can do nothing else."""

from __future__ import annotations

import json
import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from blixard.reconcile.importing.live_source import ImportSource, copy_parameters
from blixard.reconcile.importing.ssh_source import SshSource
from tests.support.ssh.sshd import make_key, proxy
from tests.support.vm.import_source import NAME, SourceHost, source_host

pytestmark = [pytest.mark.long, pytest.mark.slow]


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SourceHost]:
    with source_host(tmp_path / "source", tmp_path) as running:
        yield running


@pytest.fixture
def source(tmp_path: Path) -> SshSource:
    return SshSource(tmp_path, NAME)


@pytest.fixture
def block_device(host: SourceHost) -> Iterator[None]:
    backing = (host.home / "data").rename(host.home / "backing")
    device = subprocess.check_output(["losetup", "--find", "--show", backing], text=True).strip()
    (host.home / "data").symlink_to(device)
    yield
    subprocess.run(["losetup", "--detach", device], check=True)


def error_of(*command: str | Path) -> str:
    done = subprocess.run(command, input="", capture_output=True, text=True, check=False)
    assert done.returncode
    return done.stderr


async def read(source: SshSource, lock_id: str, label: str = "scsi1") -> bytes:
    async with source.open_disk(lock_id, label) as disk:
        return await disk.read(0, disk.size_bytes)


@pytest.mark.usefixtures("block_device")
async def test_file_and_block_device_are_read_only(host: SourceHost, source: SshSource) -> None:
    host.lock()
    vm = await source.describe()
    assert vm.autostart
    assert "hunter2" not in vm.description
    assert vm.disk_bytes == {label: len(data) for label, data in host.contents.items()}
    for label, file in (("scsi0", "root.qcow2"), ("scsi1", "data")):
        async with source.open_disk(vm.lock_id, label) as disk:
            with pytest.raises(BlixardError, match="on the source host"):
                await disk.write(0, bytes(512))
            assert "lock" in error_of("qemu-io", "-f", "raw", "-c", "write 0 512", host.home / file)
            assert await disk.read(0, disk.size_bytes) == host.contents[label]


@pytest.mark.usefixtures("block_device")
async def test_zeros_of_a_block_device_are_not_sent(host: SourceHost, source: SshSource) -> None:
    data = (random.randbytes(4000) + bytes((256 << 10) - 4001) + b"x") * 8
    (host.home / "data").write_bytes(data)
    host.lock()
    vm = await source.describe()
    parameters = copy_parameters(NAME, vm, ["scsi1"])
    async with proxy(host.server.port) as link:
        host.connect_through(link.port)
        disks = ImportSource(host.home.parent, parameters)
        try:
            for start, stop in ((0, len(data)), (8192, 16384), (3999, 300_001)):
                assert await disks.read(0, start, stop - start) == data[start:stop]
        finally:
            await disks.close()
        assert await read(source, vm.lock_id) == data  # as a node of version 0.17.0 reads
    print("bytes with and without holes:", link.bytes_forwarded)
    assert link.bytes_forwarded[0] < len(data) / 10
    assert link.bytes_forwarded[1] > len(data)


@pytest.mark.parametrize(
    ("address", "names", "has_address"),
    [("192.0.2.5", ["ens18"], True), ("fe80::1", ["ens18"], False), (None, [], False)],
)
async def test_guest_agent_is_asked_before_the_shutdown(
    host: SourceHost, source: SshSource, address: str | None, names: list[str], has_address: bool
) -> None:
    with (host.home / "config").open("a") as config:
        config.write("net0: virtio=BC:24:11:00:00:01\n")
    interfaces = [
        {"name": name, "hardware-address": mac, "ip-addresses": [{"ip-address": ip}]}
        for name, mac, ip in (
            ("ens18", "bc:24:11:00:00:01", address),
            ("docker0", "02:42:00:00:00:01", "172.17.0.1"),
        )
    ]
    (host.home / "agent").write_text(json.dumps(interfaces))
    host.lock()
    assert list((await source.describe()).interface_names.values()) == names
    assert json.loads(host.output) == {"has_address": has_address}


async def test_each_connection_checks_the_lock(host: SourceHost, source: SshSource) -> None:
    assert not host.prepare()
    assert not (await source.describe()).lock_id
    with pytest.raises(BlixardError, match="not locked for this import"):
        await read(source, "early")
    host.lock()
    lock_id = (await source.describe()).lock_id
    with pytest.raises(BlixardError, match="not locked for this import"):
        await read(source, "older")
    with pytest.raises(BlixardError, match="no such disk"):
        await read(source, lock_id, str(host.home / "config"))
    (host.home / "data").write_bytes(host.contents["scsi0"])
    with pytest.raises(BlixardError, match="has changed"):
        await read(source, lock_id)
    (host.home / "lock").unlink()
    with pytest.raises(BlixardError, match="unlocked or started"):
        await read(source, lock_id, "scsi0")


async def test_host_key_is_pinned_and_command_is_forced(
    host: SourceHost, source: SshSource
) -> None:
    assert not host.prepare()
    files = host.node_directory
    login = ("-F", files / "config", "-i", files / "key", "-oHostKeyAlias=source")
    known = f"-oUserKnownHostsFile={files}/known_hosts"
    assert "can only describe and read" in error_of("ssh", *login, known, "source", "true")
    other_key = make_key(host.home / "other").with_suffix(".pub").read_text()
    (files / "known_hosts").write_text(f"source {other_key}")
    with pytest.raises(BlixardError, match="Host key verification failed"):
        await source.describe()


async def test_unlock_ends_sessions_and_restores_vm(host: SourceHost, source: SshSource) -> None:
    keys = host.authorized_keys.read_text()
    host.lock()
    assert "locked" in error_of(host.home / "qm", "start", "104")
    assert (host.home / "onboot").read_text() == "onboot: 0\n"
    async with source.open_disk((await source.describe()).lock_id, "scsi1") as disk:
        assert not host.run("unlock")
        await disk.lost.wait()
    assert (host.home / "running").exists()
    assert (host.home / "onboot").read_text() == "onboot: 1\n"
    assert host.authorized_keys.read_text() == keys


def test_guest_that_ignores_the_shutdown_keeps_running(host: SourceHost) -> None:
    (host.home / "hung").touch()
    assert not host.prepare()
    assert "timeout" in host.run("lock", "1")
    assert not host.run("unlock")
    assert (host.home / "running").exists()


@pytest.mark.parametrize(
    ("file", "text", "error"),
    [
        ("ha", "vm:104\n\tstate started\n", "ha-manager remove vm:104"),
        ("lock", "lock: backup\n", "has the lock 'backup'"),
        ("lock", "lock: migrate\n", "is locked by a migration"),
        ("config", "scsi0: ceph:disk\n", "neither a file nor a block device"),
        ("root.qcow2", "damaged", "not in qcow2 format"),
    ],
)
def test_unsuitable_vm_is_refused(host: SourceHost, file: str, text: str, error: str) -> None:
    (host.home / file).write_text(text)
    assert error in host.prepare()
    assert not host.run("unlock")
    assert (host.home / file).read_text() == text
