"""Permit files, and what libvirt's hook makes of them."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from blixard.hypervisor.host.permit_files import PermitFiles
from blixard.hypervisor.libvirt.xml.metadata import NAMESPACE
from blixard.model.errors import BlixardError, Code

HOOK = Path(__file__).parents[3] / "packaging/libvirt/hooks/qemu.d/blixard"
BOOT = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
VM = "11111111-1111-4111-8111-111111111111"
OTHER = "22222222-2222-4222-8222-222222222222"


class Host:
    """A data directory with a character that XML escapes."""

    def __init__(self, root: Path) -> None:
        self.run = root / "run"
        self.data = root / "R&D"
        self.data.mkdir()
        self.declared = f'xmlns:blixard="{NAMESPACE}" '
        self.files = self.boots(BOOT)

    def boots(self, boot: str, issuer: str = "c1.1 n1") -> PermitFiles:
        self.files = PermitFiles(self.run, self.data, boot=boot, issuer=issuer)
        self.files.open()
        self.files.enforce()
        return self.files

    def hook(self, operation: str, uuid: str = VM, *, mark: str | None = None) -> str:
        """What the hook says to that: '' where it lets it pass."""
        directory = f"{self.data}/vms/{uuid}".replace("&", "&amp;")
        if mark is None:
            mark = f'<blixard:domain {self.declared}revision="1" directory="{directory}"/>'
        xml = (
            f"<domain type='qemu' id='2'>\n  <name>web1</name>\n  <uuid>{uuid}</uuid>\n"
            f"  <metadata>\n    {mark}\n  </metadata>\n  <memory unit='KiB'>32768</memory>\n"
            "</domain>\n"
        )
        done = subprocess.run(
            [HOOK, "web1", operation, "begin", "-"],
            input=xml,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.stdout == ""  # libvirt would take it for another definition
        assert (done.returncode == 0) is (done.stderr == "")
        return done.stderr


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_a_mark_that_was_set_with_the_definition_counts_too(host: Host) -> None:
    """There libvirt has the name space at the parent."""
    host.declared = ""
    assert host.hook("prepare")


STARTS = ("migrate", "restore", "prepare")


def test_a_vm_starts_with_a_permit_alone(host: Host) -> None:
    assert all("does not let VM web1 run" in host.hook(operation) for operation in STARTS)
    host.files.grant(VM, 3)
    assert not any(host.hook(operation) for operation in STARTS)
    assert host.hook("prepare", OTHER)
    host.files.revoke(VM)
    assert all(host.hook(operation) for operation in STARTS)


def test_nothing_is_refused_before_all_permits_are_written(host: Host) -> None:
    """An update brings the hook to a host whose daemon never wrote any."""
    (host.data / "permits").unlink()
    assert not any(host.hook(operation) for operation in STARTS)
    host.files.enforce()
    assert all(host.hook(operation) for operation in STARTS)


@pytest.mark.parametrize(
    "operation", ["reconnect", "start", "started", "stopped", "release", "attach", "new-one"]
)
def test_nothing_else_is_ever_refused(host: Host, operation: str) -> None:
    """A refused reconnect would end the guest."""
    assert host.hook(operation) == ""


@pytest.mark.parametrize(
    "mark",
    [
        "",
        '<app:domain xmlns:app="https://example.com/1" directory="/srv/vms/x"/>',
        f'<blixard:domain xmlns:blixard="{NAMESPACE}" revision="1" directory="/srv/{VM}"/>',
        f'<blixard:domain xmlns:blixard="{NAMESPACE}"/>',
    ],
)
def test_domains_of_others_start(host: Host, mark: str) -> None:
    assert not any(host.hook(operation, mark=mark) for operation in STARTS)


def test_a_ticket_lets_a_guest_in_until_its_operation_ends(host: Host) -> None:
    host.files.add_migration_ticket(VM, "op-1")
    host.files.add_migration_ticket(VM, "op-2")
    assert [bool(host.hook(operation)) for operation in STARTS] == [False, True, False]
    host.files.remove_migration_ticket(VM, "op-1")
    assert not host.hook("migrate")
    host.files.remove_migration_ticket(VM, "op-2")
    host.files.remove_migration_ticket(VM, "op-2")
    assert host.hook("migrate")
    assert host.hook("prepare")


def test_permits_outlive_the_daemon_and_no_boot(host: Host) -> None:
    host.files.grant(VM, 3)
    host.files.add_migration_ticket(OTHER, "op-1")
    assert host.boots(BOOT).epochs == {VM: 3}
    assert not host.hook("prepare")
    assert host.hook("migrate", OTHER)  # the operation asks for it anew

    host.boots("another-boot").grant(VM, 3)
    assert host.hook("prepare")  # as if the host had booted after that
    assert host.boots(BOOT).epochs == {}
    assert list(host.run.glob("permits/*")) == []


def test_a_new_incarnation_issues_its_own(host: Host) -> None:
    host.files.grant(VM, 3)
    files = host.boots(BOOT, issuer="c1.2 n1")
    assert not host.hook("prepare")
    files.grant(VM, 3)
    assert (host.run / "permits" / VM).read_text() == f"{BOOT} c1.2 n1 3\n"


def test_the_hook_finds_permits_that_moved(host: Host) -> None:
    host.files.grant(VM, 0)
    host.run = host.run.with_name("elsewhere")
    host.boots(BOOT).grant(OTHER, 0)
    assert host.hook("prepare")
    assert not host.hook("prepare", OTHER)


def test_a_permit_that_cannot_be_written_is_not_given(host: Host) -> None:
    (host.run / "permits").rmdir()
    with pytest.raises(BlixardError, match="cannot write the VM run permits") as caught:
        host.files.grant(VM, 1)
    assert caught.value.code is Code.UNAVAILABLE
    assert host.files.epochs == {}
