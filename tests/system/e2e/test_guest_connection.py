"""The connection plugin blixard.core.guest, on a real guest without sshd whose network is down."""

from __future__ import annotations

import os
import re
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess
from tests.system.e2e.conftest import ansible_environment

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

NAME = "e2e-connection1"
PLAYS = Path(__file__).parent / "guest_connection"
PYTHON = Path("/usr/bin/python3")
PREPARE = """
ip link set eth0 down
printf 'root:x:0:0::/root:/bin/sh\\nalice:x:1000:1000::/tmp:/bin/sh\\n' >/etc/passwd
printf 'root:x:0:\\nalice:x:1000:\\n' >/etc/group
mkdir -p /var/tmp && chmod 1777 /tmp /var/tmp && chmod 755 /
"""


@pytest.fixture(scope="module")
def client(node: DaemonProcess, guest_image: Path) -> Iterator[Client]:
    with Client(node.endpoint, timeout=600) as client:
        client.upload_image(guest_image, "tiny-connection", "1")
        spec = VmSpec(name=NAME, image="tiny-connection:1", vcpus=1, memory_mib=384)
        client.create_vm(spec, power=Power.RUNNING)
        client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=300)
        shell(client, PREPARE)
        yield client


def shell(client: Client, script: str) -> bytes:
    items = list(client.exec_vm(NAME, ["sh", "-ec", script], timeout_seconds=300))
    assert items[-1].exit_code == 0, items
    return b"".join(item.stdout for item in items)


def play(node: DaemonProcess, directory: Path, name: str) -> None:
    """The connection learns the endpoint from the inventory plugin."""
    inventory = directory / "blixard.yml"
    inventory.write_text(
        f"plugin: blixard.core.blixard\nendpoint: {node.endpoint}\nguest_connection: always\n"
    )
    result = subprocess.run(
        ["ansible-playbook", "-i", inventory, "-e", f"here={directory}", PLAYS / name],
        cwd=directory,
        env=ansible_environment(
            directory / "ansible", {"BLIXARD_ENDPOINT": f"unix://{directory}/none"}
        ),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout[-4000:] + result.stderr
    assert re.search(rf"{NAME} +: ok=", result.stdout), result.stdout + result.stderr


def pack_python(archive: Path) -> None:
    """This host's Python. The guest is made of the same distribution, and has its C library."""
    library = Path("/usr/lib", PYTHON.resolve().name)
    linked = subprocess.check_output(["ldd", PYTHON, *library.glob("lib-dynload/*.so")], text=True)
    unused = re.compile(r"/(test|config-[^/]*|ensurepip|idlelib|lib2to3|pydoc_data|libc\.so\.6)$")
    with tarfile.open(archive, "w:gz", compresslevel=1, dereference=True) as tar:
        for path in {str(PYTHON), str(library), *re.findall(r"=> (/\S+)", linked)}:
            tar.add(path, filter=lambda entry: None if unused.search(entry.name) else entry)


def test_commands_and_become(node: DaemonProcess, client: Client, tmp_path: Path) -> None:
    (tmp_path / "who.sh").write_text("#!/bin/sh\nid -un\n")
    play(node, tmp_path, "commands.yml")
    assert b"ansible-blixard" not in shell(client, "ls -a /tmp")


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_modules_files_and_pipelining(node: DaemonProcess, client: Client, tmp_path: Path) -> None:
    pack_python(tmp_path / "python.tgz")
    client.copy_to_vm(tmp_path / "python.tgz", NAME, "/python.tgz")
    shell(client, "tar -xzf /python.tgz -C / && rm /python.tgz")
    data = os.urandom(300_000)
    (tmp_path / "sent").write_bytes(data)
    play(node, tmp_path, "modules.yml")
    assert (tmp_path / "fetched").read_bytes() == data
    assert b"ansible-blixard" not in shell(client, "ls -a /tmp")
    records = [event for event in client.audit_events(vm=NAME) if event.caller == "pipelined"]
    assert sorted((record.method, record.code) for record in records) == [
        ("VmService/ExecInVm", "attempted"),
        ("VmService/ExecInVm", "ok"),
    ]
