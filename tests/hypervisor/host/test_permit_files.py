"""Run permit files, and how the libvirt hook enforces them."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from blixard.guard.files import GuardFiles, boottime
from blixard.guard.messages import Instructions
from blixard.hypervisor.host.permit_files import PermitFiles
from blixard.hypervisor.libvirt.xml.metadata import NAMESPACE
from blixard.model.errors import BlixardError, Code

HOOK = Path(__file__).parents[3] / "packaging/libvirt/hooks/qemu.d/blixard"
BOOT = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
VM = "11111111-1111-4111-8111-111111111111"
OTHER = "22222222-2222-4222-8222-222222222222"
UNPRIVILEGED = (
    ["setpriv", "--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"]
    if os.geteuid() == 0
    else []
)
"""Makes file permissions apply to root, as a security module's rules do."""


class Host:
    """A host whose data directory name needs XML escaping."""

    def __init__(self, root: Path) -> None:
        self.run = root / "run"
        self.data = root / "R&D für €"
        self.data.mkdir()
        self.declared = f'xmlns:blixard="{NAMESPACE}" '
        self.files = self.restart(BOOT)

    def restart(self, boot: str, issuer: str = "c1.1 n1") -> PermitFiles:
        self.files = PermitFiles(self.run, self.data, boot=boot, issuer=issuer)
        self.files.open()
        self.files.enforce()
        return self.files

    def hook(self, operation: str, uuid: str = VM, *, metadata: str | None = None) -> str:
        """Run the hook and return its error output, which is '' if it allows the operation."""
        directory = f"{self.data}/vms/{uuid}".replace("&", "&amp;")
        directory = directory.replace("ü", "&#xFC;").replace("€", "&#x20AC;")
        if metadata is None:
            metadata = f'<blixard:domain {self.declared}revision="1" directory="{directory}"/>'
        xml = (
            f"<domain type='qemu' id='2'>\n  <name>web1</name>\n  <uuid>{uuid}</uuid>\n"
            f"  <metadata>\n    {metadata}\n  </metadata>\n  <memory unit='KiB'>32768</memory>\n"
            "</domain>\n"
        )
        result = subprocess.run(
            [*UNPRIVILEGED, HOOK, "web1", operation, "begin", "-"],
            input=xml,
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.stdout == ""  # libvirt would treat any output as a new definition
        assert (result.returncode == 0) is (result.stderr == "")
        return result.stderr


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_metadata_written_with_the_definition_is_recognized(host: Host) -> None:
    """In that case, libvirt declares the namespace on the parent element."""
    host.declared = ""
    assert host.hook("prepare")


STARTS = ("migrate", "restore", "prepare")


def test_vm_starts_only_with_a_permit(host: Host) -> None:
    assert all("does not let VM web1 run" in host.hook(operation) for operation in STARTS)
    host.files.grant(VM, 3)
    assert not any(host.hook(operation) for operation in STARTS)
    assert host.hook("prepare", OTHER)
    host.files.revoke(VM)
    assert all(host.hook(operation) for operation in STARTS)


def test_nothing_is_refused_before_all_permits_are_written(host: Host) -> None:
    """An upgrade installs the hook on a host whose daemon has not written permits yet."""
    (host.data / "permits").unlink()
    assert not any(host.hook(operation) for operation in STARTS)
    host.files.enforce()
    assert all(host.hook(operation) for operation in STARTS)


@pytest.mark.parametrize(
    "operation", ["reconnect", "start", "started", "stopped", "release", "attach", "new-one"]
)
def test_other_hook_operations_are_never_refused(host: Host, operation: str) -> None:
    """Refusing a reconnect would kill the guest."""
    assert host.hook(operation) == ""


@pytest.mark.parametrize(
    "metadata",
    [
        "",
        '<app:domain xmlns:app="https://example.com/1" directory="/srv/vms/x"/>',
        f'<blixard:domain xmlns:blixard="{NAMESPACE}" revision="1" directory="/srv/{VM}"/>',
        f'<blixard:domain xmlns:blixard="{NAMESPACE}"/>',
    ],
)
def test_foreign_domains_start_without_a_permit(host: Host, metadata: str) -> None:
    assert not any(host.hook(operation, metadata=metadata) for operation in STARTS)


def test_migration_ticket_admits_a_guest_until_its_operation_ends(host: Host) -> None:
    host.files.add_migration_ticket(VM, "op-1")
    host.files.add_migration_ticket(VM, "op-2")
    assert [bool(host.hook(operation)) for operation in STARTS] == [False, True, False]
    host.files.remove_migration_ticket(VM, "op-1")
    assert not host.hook("migrate")
    host.files.remove_migration_ticket(VM, "op-2")
    host.files.remove_migration_ticket(VM, "op-2")
    assert host.hook("migrate")
    assert host.hook("prepare")


def test_permits_survive_a_daemon_restart_but_not_a_host_reboot(host: Host) -> None:
    host.files.grant(VM, 3)
    host.files.add_migration_ticket(OTHER, "op-1")
    assert host.restart(BOOT).epochs == {VM: 3}
    assert not host.hook("prepare")
    assert host.hook("migrate", OTHER)  # the operation requests a new ticket

    host.restart("another-boot").grant(VM, 3)
    assert host.hook("prepare")  # as if the host had rebooted since the grant
    assert host.restart(BOOT).epochs == {}
    assert list(host.run.glob("permits/*")) == []


def test_new_cluster_incarnation_reissues_permits(host: Host) -> None:
    host.files.grant(VM, 3)
    files = host.restart(BOOT, issuer="c1.2 n1")
    assert not host.hook("prepare")
    files.grant(VM, 3)
    assert (host.run / "permits" / VM).read_text() == f"{BOOT} c1.2 n1 3\n"


def test_hook_follows_a_changed_run_directory(host: Host) -> None:
    host.files.grant(VM, 0)
    host.run = host.run.with_name("elsewhere")
    host.restart(BOOT).grant(OTHER, 0)
    assert host.hook("prepare")
    assert not host.hook("prepare", OTHER)


def test_permit_that_cannot_be_written_is_not_granted(host: Host) -> None:
    (host.run / "permits").rmdir()
    with pytest.raises(BlixardError, match="cannot write the VM run permits") as caught:
        host.files.grant(VM, 1)
    assert caught.value.code is Code.UNAVAILABLE
    assert host.files.epochs == {}


@pytest.mark.parametrize(
    ("lease_seconds", "listed", "boot", "is_allowed"),
    [
        (3600, "guarded", BOOT, True),
        (-1, "guarded", BOOT, False),
        (3600, "lost", BOOT, False),
        (-1, "guarded", "earlier-boot", True),
    ],
)
def test_guarded_vm_starts_only_during_the_lease(
    host: Host, lease_seconds: int, listed: str, boot: str, is_allowed: bool
) -> None:
    for uuid in (VM, OTHER):
        host.files.grant(uuid, 1)
    instructions = Instructions(deadline=boottime() + lease_seconds, **{listed: frozenset({VM})})
    GuardFiles(host.run, boot).write_instructions(instructions)
    for operation in STARTS:
        assert ("no valid lease" not in host.hook(operation)) is is_allowed
    assert host.hook("prepare", OTHER) == ""
    assert host.hook("reconnect") == ""


@pytest.mark.parametrize("denied", ["R&D für €", "run", "run/guard", "run/guard/instructions"])
def test_hook_refuses_only_blixard_guests_if_access_is_denied(host: Host, denied: str) -> None:
    host.files.grant(VM, 1)
    GuardFiles(host.run, BOOT).write_instructions(Instructions(deadline=0, lost=frozenset({VM})))
    (path := host.run.parent / denied).chmod(0)
    try:
        assert all("hook cannot read" in host.hook(operation) for operation in STARTS)
        assert host.hook("reconnect") == ""
        assert host.hook("prepare", metadata="") == ""
    finally:
        path.chmod(0o700)
