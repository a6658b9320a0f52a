"""The quickstart from end to end: a playbook, the daemon, libvirt and a booted guest."""

from __future__ import annotations

import os
import secrets
import subprocess
from pathlib import Path

import pytest

from blixard.client import Client
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.programs.stale_domains import virsh
from tests.system.e2e.conftest import Playbook, ansible_environment

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

NONCE = secrets.token_hex(4)


def quickstart(image: Path, *extra: str) -> tuple[str, ...]:
    playbook = str(ROOT / "playbooks" / "quickstart.yml")
    variables = ("-e", f"nonce={NONCE}", "-e", f"image_path={image}", "-e", "vm_name=e2e-web1")
    return ("ansible-playbook", playbook, *variables, *extra)


def pid_of(uuid: str) -> int:
    """Return the process ID of a guest's QEMU."""
    wanted = f"-uuid\0{uuid}".encode()
    (found,) = (
        int(directory.name)
        for directory in Path("/proc").iterdir()
        if directory.name.isdigit() and wanted in command_line(directory)
    )
    return found


def command_line(process: Path) -> bytes:
    try:
        return (process / "cmdline").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return b""


@pytest.fixture(scope="module")
def web1(node: DaemonProcess, guest_image: Path, tmp_path_factory: pytest.TempPathFactory) -> str:
    """The quickstart's VM after its first run; returns its UUID."""
    home = tmp_path_factory.mktemp("home")
    result = subprocess.run(
        quickstart(guest_image),
        env=ansible_environment(home, {"BLIXARD_ENDPOINT": node.endpoint}),
        capture_output=True,
        text=True,
        timeout=200,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr + node.log
    assert "ok=3" in result.stdout
    assert "changed=2" in result.stdout
    with Client(endpoint=node.endpoint) as client:
        return client.vm("e2e-web1").uuid


@pytest.mark.smoke
def test_playbook_boots_a_libvirt_domain_with_the_vms_uuid(node: DaemonProcess, web1: str) -> None:
    assert web1 in virsh("list", "--uuid").split()
    os.kill(pid_of(web1), 0)
    log = node.data_dir / "vms" / web1 / "console.log"
    assert f"READY {NONCE}" in log.read_text(errors="replace")


@pytest.mark.long
def test_a_second_run_changes_nothing(web1: str, ansible: Playbook, guest_image: Path) -> None:
    result = ansible(*quickstart(guest_image))
    assert result.returncode == 0, result.stdout + result.stderr
    assert "changed=0" in result.stdout


@pytest.mark.long
def test_check_and_diff_of_a_changed_vm(node: DaemonProcess, web1: str, ansible: Playbook) -> None:
    with Client(endpoint=node.endpoint) as client:
        before = client.vm("e2e-web1")
        arguments = "name=e2e-web1 memory=256MiB description='the second'"
        result = ansible(*adhoc(arguments), "--check", "--diff")
        assert result.returncode == 0, result.stdout + result.stderr
        assert "CHANGED" in result.stdout
        assert "-memory_mib: 128" in result.stdout
        assert "+memory_mib: 256" in result.stdout
        assert "+description: the second" in result.stdout
        assert client.vm("e2e-web1") == before


@pytest.mark.long
def test_check_mode_reports_no_change_for_an_unchanged_vm(web1: str, ansible: Playbook) -> None:
    result = ansible(*adhoc("name=e2e-web1 state=started memory=128MiB"), "--check", "--diff")
    assert result.returncode == 0, result.stdout + result.stderr
    assert "SUCCESS" in result.stdout
    assert "CHANGED" not in result.stdout


@pytest.mark.long
def test_changing_an_immutable_option_fails_and_names_it(web1: str, ansible: Playbook) -> None:
    result = ansible(*adhoc("name=e2e-web1 image=other"))
    assert result.returncode != 0
    assert "image" in result.stdout
    assert "cannot be changed" in result.stdout


@pytest.mark.long
def test_user_data_is_in_no_output_and_no_log(
    node: DaemonProcess, web1: str, ansible: Playbook
) -> None:
    secret = f"hunter2-{secrets.token_hex(8)}"
    arguments = f"name=e2e-secret image=tiny-debian user_data=#{secret}"
    result = ansible(*adhoc(arguments), "--check", "--diff", "-vvv")
    assert "CHANGED" in result.stdout, result.stdout + result.stderr
    assert secret not in result.stdout + result.stderr
    assert secret not in node.log


@pytest.mark.long
def test_daemon_restarts_do_not_affect_the_guest(node: DaemonProcess, web1: str) -> None:
    pid = pid_of(web1)
    node.kill()
    node.start()
    assert node.stop() == 0
    node.start()
    assert pid_of(web1) == pid
    with Client(endpoint=node.endpoint) as client:
        assert client.vm("e2e-web1").status.state == "running"


@pytest.mark.long
def test_a_killed_guest_is_reported(
    node: DaemonProcess, ansible: Playbook, guest_image: Path
) -> None:
    arguments = "name=e2e-killed image=tiny-debian memory=128MiB state=started"
    started = ansible(*adhoc(arguments))
    assert started.returncode == 0, started.stdout + node.log[-3000:]
    with Client(endpoint=node.endpoint) as client:
        os.kill(pid_of(client.vm("e2e-killed").uuid), 9)
        client.wait_vm("e2e-killed", ["stopped"], timeout_seconds=120)
        assert client.vm("e2e-killed").status.state == "failed"
        again = ansible(*adhoc(arguments))
        assert "CHANGED" in again.stdout, again.stdout
        assert client.vm("e2e-killed").status.state == "running"


@pytest.mark.long
def test_stop_is_graceful_and_absent_leaves_nothing(
    node: DaemonProcess, web1: str, ansible: Playbook
) -> None:
    result = ansible(*adhoc("name=e2e-web1 state=stopped stop_timeout=60"))
    assert "CHANGED" in result.stdout, result.stdout
    log = (node.data_dir / "vms" / web1 / "console.log").read_text(errors="replace")
    assert "ower" in log  # the guest's message about the power button
    assert "SUCCESS" in ansible(*adhoc("name=e2e-web1 state=stopped")).stdout
    assert "CHANGED" in ansible(*adhoc("name=e2e-web1 state=absent")).stdout
    assert "SUCCESS" in ansible(*adhoc("name=e2e-web1 state=absent")).stdout
    assert web1 not in virsh("list", "--all", "--uuid")
    assert not (node.data_dir / "vms" / web1).exists()


def adhoc(arguments: str) -> tuple[str, ...]:
    return ("ansible", "localhost", "-m", "blixard.core.blixard_vm", "-a", arguments)
