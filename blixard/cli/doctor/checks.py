"""Evaluates a host's facts, without I/O. Each check yields its findings."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from blixard.cli.doctor.accelerator import check_accelerator
from blixard.cli.doctor.backup_stores import check_backup_stores
from blixard.cli.doctor.clocks import check_clock_skew, check_time_sync
from blixard.cli.doctor.devices import check_iommu, check_virtual_functions
from blixard.cli.doctor.disk_cache import check_disk_cache
from blixard.cli.doctor.facts import Facts, Finding, Level, PathFacts
from blixard.cli.doctor.guard import check_guard, check_guest_exit
from blixard.cli.doctor.guest_logs import check_settings as check_log_settings
from blixard.cli.doctor.native_tls import check_native_tls
from blixard.cli.doctor.networks import check_networks
from blixard.cli.doctor.problems import check_problems
from blixard.cli.doctor.relays import check_paths, check_relays
from blixard.cli.doctor.scratch_space import check_scratch_space
from blixard.cli.doctor.web_ui import check_web_ui
from blixard.hypervisor.host.direct_io import CHECKSUMMING_FILE_SYSTEMS

PYTHON_MIN = (3, 11)
FREE_BYTES_MIN = 1 << 30
FREE_BYTES_LOW = 10 << 30
CERTIFICATE_WARNING_PERIOD = timedelta(days=30)
REFLINK_FILESYSTEMS = frozenset({"btrfs", "xfs", "bcachefs", "ocfs2"})
NETWORK_FILESYSTEMS = frozenset({"nfs", "nfs4", "cifs", "smb3", "9p", "fuse.sshfs"})
VOLATILE_FILESYSTEMS = frozenset({"tmpfs", "ramfs"})
_GROUP, _OTHERS = 0o060, 0o006


def run_checks(facts: Facts) -> tuple[Finding, ...]:
    """Run all checks, with prerequisites before the checks that depend on them."""
    checks = (
        check_python,
        check_config,
        check_qemu,
        check_libvirt,
        check_uefi,
        check_tpm,
        check_kvm,
        check_kvm_device,
        check_accelerator,
        check_group,
        check_sockets,
        check_daemon,
        check_ports,
        check_storage,
        check_direct_io,
        check_disk_cache,
        check_scratch_space,
        check_native_tls,
        check_backup_stores,
        check_certificate,
        check_time_sync,
        check_clock_skew,
        check_relays,
        check_paths,
        check_problems,
        check_hook,
        check_guard,
        check_guest_exit,
        check_autostart,
        check_confinement,
        check_guest_logs,
        check_networks,
        check_iommu,
        check_virtual_functions,
        check_web_ui,
    )
    witness_checks = (
        check_python,
        check_config,
        check_group,
        check_sockets,
        check_daemon,
        check_ports,
        check_storage,
        check_certificate,
        check_time_sync,
        check_clock_skew,
        check_relays,
        check_paths,
        check_problems,
        check_web_ui,
    )
    selected = witness_checks if facts.requirements.witness else checks
    return tuple(finding for check in selected for finding in check(facts))


def has_failure(findings: tuple[Finding, ...]) -> bool:
    """Return whether any finding prevents the host from running a node."""
    return any(finding.level is Level.FAIL for finding in findings)


def _ok(check: str, message: str) -> Finding:
    return Finding(check=check, level=Level.OK, message=message)


def _warn(check: str, message: str, remedy: str) -> Finding:
    return Finding(check=check, level=Level.WARN, message=message, remedy=remedy)


def _fail(check: str, message: str, remedy: str) -> Finding:
    return Finding(check=check, level=Level.FAIL, message=message, remedy=remedy)


def check_python(facts: Facts) -> Iterator[Finding]:
    """Check the Python version."""
    version = ".".join(map(str, facts.software.python))
    if facts.software.python[:2] < PYTHON_MIN:
        wanted = ".".join(map(str, PYTHON_MIN))
        yield _fail("python", f"Python {version} is too old", f"install Python {wanted} or newer")
    else:
        yield _ok("python", f"Python {version}, blixard {facts.software.blixard}")


def check_config(facts: Facts) -> Iterator[Finding]:
    """Check the configuration file."""
    file = facts.config
    if file.unreadable:
        yield _warn(
            "config", f"{file.path} cannot be read: {file.unreadable}", "run blixard doctor as root"
        )
        return
    for problem in file.problems:
        yield _fail("config", problem, "correct the setting; man blixard.toml lists every key")
    for warning in file.warnings:
        yield _warn("config", warning, "remove the setting, which this version does not use")
    if not file.problems and not file.warnings:
        yield _ok("config", file.path if file.present else f"no {file.path}: using the defaults")


def check_qemu(facts: Facts) -> Iterator[Finding]:
    """Check QEMU's programs. Every backend needs qemu-img."""
    if facts.software.qemu_img:
        yield _ok("qemu-img", facts.software.qemu_img)
    else:
        yield _fail("qemu-img", "qemu-img is not installed", "apt-get install qemu-utils")
    if not facts.software.has_sandbox_tools:
        yield _fail("qemu-img", "setpriv or prlimit is not installed", "apt-get install util-linux")
    if not facts.software.xz:
        yield _warn(
            "xz",
            "xz is not installed: importing an xz file uses one core",
            "apt-get install xz-utils",
        )
    if not facts.software.image_user:
        yield _warn(
            "qemu-img",
            "the user blixard-img does not exist: qemu-img runs under an unnamed user ID",
            "systemd-sysusers blixard.conf; systemctl restart blixardd",
        )
    if facts.requirements.backend != "libvirt":
        return
    if facts.software.qemu:
        yield _ok("qemu", facts.software.qemu)
    else:
        yield _fail(
            "qemu", "QEMU for x86-64 guests is not installed", "apt-get install qemu-system-x86"
        )


def check_libvirt(facts: Facts) -> Iterator[Finding]:
    """Check libvirt's Python bindings, daemon and hypervisor."""
    if facts.requirements.backend != "libvirt":
        yield _ok("libvirt", f"not needed: vm.backend is {facts.requirements.backend}")
    elif facts.software.libvirt:
        hypervisor = facts.software.hypervisor
        yield _ok("libvirt", f"libvirt {facts.software.libvirt}, {hypervisor}")
    elif "bindings" in facts.software.libvirt_problem:
        yield _fail("libvirt", facts.software.libvirt_problem, "apt-get install python3-libvirt")
    elif facts.access.is_root:
        yield _fail(
            "libvirt",
            f"{facts.requirements.libvirt_uri}: {facts.software.libvirt_problem}",
            "apt-get install libvirt-daemon-system; "
            f"systemctl enable --now {facts.system.libvirt_daemon}",
        )
    else:
        yield _warn(
            "libvirt",
            f"{facts.requirements.libvirt_uri}: {facts.software.libvirt_problem}",
            "blixardd runs as root: run blixard doctor as root too, or join the group libvirt",
        )


def check_uefi(facts: Facts) -> Iterator[Finding]:
    """Check for UEFI firmware. Only VMs with firmware=uefi need it."""
    if facts.requirements.backend != "libvirt":
        return
    if facts.software.uefi and (problem := facts.software.secure_boot_problem):
        yield _warn(
            "uefi",
            f"new VMs with secure boot cannot get Microsoft's 2023 certificates: {problem}",
            "apt-get install --reinstall ovmf",
        )
    elif facts.software.uefi:
        yield _ok("uefi", "UEFI firmware is installed")
    else:
        yield _warn(
            "uefi",
            "UEFI firmware is not installed: VMs can boot only with BIOS",
            "apt-get install ovmf",
        )


def check_tpm(facts: Facts) -> Iterator[Finding]:
    """Check for swtpm. Only VMs with a TPM need it, such as Windows 11 guests."""
    if facts.requirements.backend != "libvirt":
        return
    if facts.software.swtpm:
        yield _ok("tpm", "swtpm is installed")
    else:
        yield _warn(
            "tpm",
            "swtpm or its tools are not installed: VMs with a TPM, such as Windows 11, "
            "cannot start",
            "apt-get install swtpm swtpm-tools",
        )


def check_kvm(facts: Facts) -> Iterator[Finding]:
    """Check that guests run on KVM. Without KVM they are emulated, which works but is slow."""
    if facts.requirements.backend != "libvirt" or facts.requirements.accelerator == "tcg":
        yield _ok("kvm", "not required by the configuration")
        return
    report_problem = _fail if facts.requirements.accelerator == "kvm" else _warn
    if facts.kvm.runs_guest:
        yield _ok("kvm", "a test guest ran on KVM")
    elif facts.kvm.device.mode is None and not facts.kvm.cpu_flag:
        yield report_problem(
            "kvm",
            "the CPU has no hardware virtualization: guests are emulated",
            "enable VT-x or AMD-V in the firmware, or nested virtualization on the outer host",
        )
    elif facts.kvm.device.mode is None:
        yield report_problem(
            "kvm",
            "the CPU supports virtualization, but /dev/kvm is missing: guests are emulated",
            "modprobe kvm_intel (or kvm_amd); if that fails, see dmesg | grep kvm",
        )
    elif facts.kvm.runs_guest is None:
        yield (
            _warn("kvm", "KVM was not tested", "omit --no-probe to boot a test guest")
            if facts.kvm.device.usable
            else _warn(
                "kvm",
                "KVM was not tested: this user cannot open /dev/kvm",
                "run blixard doctor as root",
            )
        )
    else:
        yield report_problem(
            "kvm",
            "/dev/kvm exists, but the test guest did not run in time: guests are emulated",
            "nested virtualization is broken or slow on this host; check the outer host",
        )


def check_kvm_device(facts: Facts) -> Iterator[Finding]:
    """Check the permissions of /dev/kvm. QEMU's user normally gets access through a group."""
    device = facts.kvm.device
    if device.mode is None or facts.requirements.backend != "libvirt":
        return
    description = f"/dev/kvm is {device.mode:04o} {device.owner}:{device.group}"
    group_has_access = device.group != "root" and device.mode & _GROUP
    if not group_has_access and not device.mode & _OTHERS:
        yield _warn(
            "kvm-device",
            f"{description}: QEMU's user cannot open it, so libvirt probes QEMU again for each "
            "operation, which takes seconds",
            "chgrp kvm /dev/kvm; chmod 0660 /dev/kvm (udev normally does this)",
        )
    else:
        yield _ok("kvm-device", description)


def check_group(facts: Facts) -> Iterator[Finding]:
    """Check that the sockets' group exists, and that the caller is a member."""
    name, user = facts.access.group, facts.access.user
    if not facts.access.group_exists:
        yield _warn(
            "group",
            f"group {name} does not exist: only root may open the sockets",
            f"groupadd --system {name}; systemctl restart blixardd",
        )
    elif facts.access.is_root:
        yield _ok("group", f"group {name} exists; the caller is root")
    elif not facts.access.is_member:
        yield _warn(
            "group",
            f"{user} is not in group {name}",
            f"sudo usermod -aG {name} {user}; log in again",
        )
    elif not facts.access.in_session:
        yield _warn(
            "group",
            f"{user} is in group {name}, but not in this login session",
            f"log in again, or: newgrp {name}",
        )
    else:
        yield _ok("group", f"{user} is in group {name}")


def check_sockets(facts: Facts) -> Iterator[Finding]:
    """Check the sockets' modes. Any user who can open a socket is an administrator."""
    for socket in facts.access.sockets:
        if socket.mode is None:
            continue  # the daemon check reports a missing socket
        yield _check_socket(facts, socket)


def _check_socket(facts: Facts, socket: PathFacts) -> Finding:
    assert socket.mode is not None
    description = f"{socket.path} is {socket.mode:04o} {socket.owner}:{socket.group}"
    if socket.mode & _OTHERS:
        return _fail(
            "socket", f"{description}: every user is an administrator", "systemctl restart blixardd"
        )
    if facts.access.group_exists and socket.group != facts.access.group:
        remedy = "systemctl restart blixardd, which sets the socket's group"
        return _warn(
            "socket", f"{description}, but should belong to group {facts.access.group}", remedy
        )
    return _ok("socket", description)


def check_daemon(facts: Facts) -> Iterator[Finding]:
    """Check that the daemon is running and ready."""
    status = facts.daemon
    if status.healthy:
        yield _ok("daemon", f"blixardd {status.version} is ready at {status.endpoint}")
    elif status.denied:
        yield _warn(
            "daemon", status.message, "join the socket's group, or run blixard doctor as root"
        )
    elif status.version:
        yield _fail(
            "daemon", f"blixardd is not ready: {status.message}", "journalctl -u blixardd -n 50"
        )
    else:
        yield _fail(
            "daemon",
            status.message,
            "systemctl start blixardd; journalctl -u blixardd -n 50",
        )


def check_ports(facts: Facts) -> Iterator[Finding]:
    """Check that no other process uses the daemon's ports."""
    for port in facts.ports:
        if not port.listening:
            where = "not in use" if not facts.daemon.version else "free; opened on first use"
            yield _ok("port", f"{port.number} ({port.setting}): {where}")
        elif port.is_blixard or (not port.process and facts.daemon.version):
            yield _ok("port", f"{port.number} ({port.setting}): blixardd")
        else:
            yield _fail(
                "port",
                f"{port.number} ({port.setting}) is in use by {port.process or 'another process'}",
                f"stop that process (ss -ltnp 'sport = :{port.number}'), or change {port.setting}",
            )


def check_storage(facts: Facts) -> Iterator[Finding]:
    """Check the type and the free space of the data directory's file system."""
    disk = facts.storage
    description = f"{disk.path}: {disk.free_bytes / (1 << 30):.1f} GiB free on {disk.filesystem}"
    if disk.filesystem in VOLATILE_FILESYSTEMS:
        yield _fail(
            "storage",
            f"{description}, which is erased at reboot",
            "put node.data_dir on a disk: it holds every VM and the node's identity",
        )
    elif disk.free_bytes < FREE_BYTES_MIN:
        yield _fail(
            "storage",
            description,
            "free some space: the node cannot write anything once the disk is full",
        )
    elif disk.filesystem in NETWORK_FILESYSTEMS:
        yield _warn(
            "storage",
            f"{description}, a network file system",
            "use a local disk, because every write is synced",
        )
    elif disk.free_bytes < FREE_BYTES_LOW:
        yield _warn("storage", description, "delete unused images; see blixard image list")
    else:
        reflink = "with" if disk.filesystem in REFLINK_FILESYSTEMS else "without"
        yield _ok("storage", f"{description} ({reflink} reflinks)")


def check_direct_io(facts: Facts) -> Iterator[Finding]:
    """Check for O_DIRECT, which is used for guests' disks if it is supported and safe."""
    if (filesystem := facts.storage.filesystem) in CHECKSUMMING_FILE_SYSTEMS:
        yield _ok("direct-io", f"O_DIRECT is unsafe on {filesystem}, so guests start without it")
    elif facts.storage.direct_io is None:
        yield _warn(
            "direct-io",
            f"not tested: {facts.storage.checked_path} is not writable",
            "run blixard doctor as root",
        )
    elif facts.storage.direct_io:
        yield _ok("direct-io", f"{facts.storage.filesystem} supports O_DIRECT")
    else:
        yield _warn(
            "direct-io",
            f"{facts.storage.filesystem} lacks O_DIRECT: guest disks fill the page cache",
            "use ext4 or xfs for node.data_dir",
        )


def check_certificate(facts: Facts) -> Iterator[Finding]:
    """Check the expiry of the node's certificate, which the daemon renews at startup."""
    cert = facts.certificate
    if cert.problem:
        yield _warn("certificate", f"{cert.path}: {cert.problem}", "run blixard doctor as root")
    elif cert.not_after is None:
        yield _ok("certificate", "not created yet: the daemon creates it at its first start")
    elif cert.not_after <= facts.now:
        yield _fail(
            "certificate",
            f"{cert.path} expired on {cert.not_after:%Y-%m-%d}",
            "systemctl restart blixardd, which renews it",
        )
    elif cert.not_after - facts.now < CERTIFICATE_WARNING_PERIOD:
        yield _warn(
            "certificate",
            f"{cert.path} expires on {cert.not_after:%Y-%m-%d}",
            "systemctl restart blixardd, which renews it",
        )
    else:
        yield _ok("certificate", f"valid until {cert.not_after:%Y-%m-%d}")


def check_hook(facts: Facts) -> Iterator[Finding]:
    """Check for the libvirt hook that decides which guests may start on this host."""
    if facts.requirements.backend != "libvirt":
        return
    if facts.system.hook:
        yield _ok("hook", "the libvirt hook checks run permits before a guest starts")
    else:
        yield _warn(
            "hook",
            "the libvirt hook is not installed: virsh can start a VM that runs on another "
            "node (split brain)",
            "install -D packaging/libvirt/hooks/qemu.d/blixard /etc/libvirt/hooks/qemu.d/blixard; "
            f"systemctl try-reload-or-restart {facts.system.libvirt_daemon}",
        )


def check_autostart(facts: Facts) -> Iterator[Finding]:
    """Check that a reboot shuts the guests down cleanly and starts the daemon again."""
    if not facts.system.node_unit:
        yield _warn("autostart", "systemd is not running", "start blixardd at boot by other means")
        return
    if facts.system.node_unit == "enabled":
        yield _ok("autostart", "blixardd starts at boot and restarts the guests that were running")
    else:
        yield _warn(
            "autostart",
            f"the unit blixardd is {facts.system.node_unit}: it will not start at boot",
            "systemctl enable blixardd",
        )
    if facts.requirements.backend == "libvirt" and facts.system.guests_unit != "enabled":
        yield _warn(
            "libvirt-guests",
            f"the unit libvirt-guests is {facts.system.guests_unit}: a host shutdown powers "
            "off the guests without shutting them down if blixardd is not running",
            "ON_SHUTDOWN=shutdown in /etc/default/libvirt-guests; "
            "systemctl enable --now libvirt-guests",
        )


def check_confinement(facts: Facts) -> Iterator[Finding]:
    """Report the security module (SELinux or AppArmor) that confines guests.

    This finding is never a problem. It helps with diagnosis, because a denial by such a module can
    look like a missing file.
    """
    if facts.system.selinux_enforcing:
        yield _ok(
            "confinement", "SELinux is enforcing; for denials, see ausearch -m avc -ts recent"
        )
    elif facts.system.apparmor:
        yield _ok(
            "confinement", "AppArmor is enabled; for denials, see journalctl -k --grep DENIED"
        )
    else:
        yield _ok("confinement", "no AppArmor or SELinux: only QEMU's user account confines guests")


def check_guest_logs(facts: Facts) -> Iterator[Finding]:
    """Check that the size of guests' serial logs is limited."""
    if facts.requirements.backend == "libvirt":
        yield from check_log_settings(facts.guest_logs)
