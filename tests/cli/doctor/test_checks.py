"""The doctor's checks: a healthy host passes, and each fault is reported with its remedy."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from blixard.cli.doctor import checks
from blixard.cli.doctor.command import format_findings
from blixard.cli.doctor.facts import (
    Access,
    Certificate,
    Config,
    Daemon,
    Facts,
    Finding,
    Kvm,
    Level,
    NativeTlsFacts,
    NetworkFacts,
    PathFacts,
    Port,
    Requirements,
    Software,
    Storage,
    System,
)
from blixard.model.cluster import Member, MemberClock
from blixard.model.problem import Problem
from blixard.model.requests import TransportStatusReply
from blixard.model.transport import PathKind, PeerPath, RelayConnection
from blixard.model.vm_backup import VmBackupStore

NOW = datetime(2030, 1, 1, tzinfo=UTC)
DEVICE = PathFacts(path="/dev/kvm", mode=0o660, owner="root", group="kvm", usable=True)
SOCKET = PathFacts(path="/run/b/api.sock", mode=0o660, owner="root", group="blixard", usable=True)
GOOD = Facts(
    now=NOW,
    requirements=Requirements(backend="libvirt", accelerator="auto", libvirt_uri="qemu:///system"),
    config=Config(path="/etc/b.toml", present=True),
    software=Software(
        python=(3, 11, 2),
        blixard="1",
        qemu="QEMU 7.2",
        qemu_img="qemu-img 7.2",
        libvirt="9.0.0",
        hypervisor="QEMU 7.2.0",
        uefi=True,
        swtpm=True,
    ),
    kvm=Kvm(device=DEVICE, cpu_flag=True, runs_guest=True),
    access=Access(
        group="blixard",
        group_exists=True,
        user="ann",
        is_root=False,
        is_member=True,
        in_session=True,
        sockets=(SOCKET,),
    ),
    daemon=Daemon(endpoint="unix:///run/b/api.sock", version="1", healthy=True),
    ports=(
        Port(setting="transport.http.bind_address", number=8001, listening=True, is_blixard=True),
    ),
    storage=Storage(
        path="/var/lib/b",
        checked_path="/var/lib/b",
        filesystem="ext4",
        free_bytes=100 << 30,
        total_bytes=200 << 30,
        direct_io=True,
    ),
    certificate=Certificate(path="/var/lib/b/pki/node.pem", not_after=NOW + timedelta(days=200)),
    system=System(
        clock_synchronized=True,
        node_unit="enabled",
        guests_unit="enabled",
        hook=True,
        apparmor=True,
        selinux_enforcing=False,
    ),
    native_tls=NativeTlsFacts(ports="7005-7020"),
    networks=NetworkFacts(
        dnsmasq="/usr/sbin/dnsmasq", nat_subnet="192.168.147.0/24", bridges={"lan": "br0"}
    ),
)


def listed(*kinds: str) -> Facts:
    problems = (Problem(kind=kind, summary="what", detail="why", remedy="how") for kind in kinds)
    return changed("daemon", problems=tuple(problems))


def changed(group: str, **fields: object) -> Facts:
    return replace(GOOD, **{group: replace(getattr(GOOD, group), **fields)})


def test_healthy_host_has_no_findings() -> None:
    findings = checks.run_checks(GOOD)
    assert {finding.level for finding in findings} == {Level.OK}
    assert not any(finding.remedy for finding in findings)
    assert not checks.has_failure(findings)
    assert format_findings(findings, quiet=True) == ""


@pytest.mark.parametrize(
    ("facts", "check", "level", "message", "remedy"),
    [
        (changed("software", python=(3, 9, 1)), "python", "FAIL", "3.9.1", "3.11"),
        (changed("software", qemu=""), "qemu", "FAIL", "not installed", "qemu-system-x86"),
        (changed("software", qemu_img=""), "qemu-img", "FAIL", "not installed", "qemu-utils"),
        (changed("software", xz=False), "xz", "WARN", "one core", "xz-utils"),
        (changed("software", has_sandbox_tools=False), "qemu-img", "FAIL", "setpriv", "util-linux"),
        (changed("software", image_user=False), "qemu-img", "WARN", "blixard-img", "sysusers"),
        (
            changed("software", libvirt="", libvirt_problem="the Python bindings are missing"),
            "libvirt",
            "FAIL",
            "bindings",
            "python3-libvirt",
        ),
        (
            changed("software", libvirt="", libvirt_problem="refused"),
            "libvirt",
            "WARN",
            "qemu:///system: refused",
            "as root",
        ),
        (changed("software", swtpm=False), "tpm", "WARN", "with a TPM", "swtpm swtpm-tools"),
        (changed("config", problems=("b.toml:3: x",)), "config", "FAIL", "b.toml:3", "correct"),
        (changed("config", warnings=("not yet",)), "config", "WARN", "not yet", "remove"),
        (changed("config", unreadable="denied"), "config", "WARN", "denied", "root"),
        (changed("networks", dnsmasq=""), "network-nat", "WARN", "dnsmasq is not", "dnsmasq-base"),
        (
            changed("networks", colliding_route="192.168.0.0/16 dev eth0"),
            "network-nat",
            "WARN",
            "192.168.147.0/24 overlaps the host's route 192.168.0.0/16 dev eth0",
            "vm.nat_subnet",
        ),
        (
            changed("networks", missing=("lan",)),
            "network-lan",
            "WARN",
            "no bridge br0: VMs on lan cannot start",
            "[networks.lan]",
        ),
        (changed("kvm", runs_guest=False), "kvm", "WARN", "test guest did not run", "outer host"),
        (
            changed("kvm", runs_guest=None, device=replace(DEVICE, usable=False)),
            "kvm",
            "WARN",
            "not tested",
            "root",
        ),
        (
            changed("kvm", runs_guest=None, device=replace(DEVICE, usable=True)),
            "kvm",
            "WARN",
            "KVM was not tested",
            "--no-probe",
        ),
        (
            changed("kvm", runs_guest=None, device=PathFacts(path="/dev/kvm")),
            "kvm",
            "WARN",
            "/dev/kvm is missing",
            "modprobe",
        ),
        (
            changed("kvm", runs_guest=None, device=PathFacts(path="/dev/kvm"), cpu_flag=False),
            "kvm",
            "WARN",
            "no hardware virtualization",
            "firmware",
        ),
        (
            changed("kvm", device=replace(DEVICE, mode=0o600)),
            "kvm-device",
            "WARN",
            "0600 root:kvm",
            "chgrp kvm",
        ),
        (
            changed("kvm", device=replace(DEVICE, group="root")),
            "kvm-device",
            "WARN",
            "probes QEMU again",
            "chmod 0660",
        ),
        (
            changed("access", group_exists=False),
            "group",
            "WARN",
            "does not exist",
            "groupadd --system blixard",
        ),
        (
            changed("access", is_member=False, in_session=False),
            "group",
            "WARN",
            "ann is not in",
            "usermod -aG blixard ann",
        ),
        (changed("access", in_session=False), "group", "WARN", "login session", "newgrp"),
        (
            changed("access", sockets=(replace(SOCKET, mode=0o666),)),
            "socket",
            "FAIL",
            "0666",
            "restart",
        ),
        (
            changed("access", sockets=(replace(SOCKET, group="root"),)),
            "socket",
            "WARN",
            "should belong to group blixard",
            "restart",
        ),
        (
            changed("daemon", version="", healthy=False, message="refused"),
            "daemon",
            "FAIL",
            "refused",
            "systemctl start",
        ),
        (
            changed("daemon", healthy=False, message="replaying"),
            "daemon",
            "FAIL",
            "not ready: replaying",
            "journalctl",
        ),
        (
            changed("daemon", version="", healthy=False, message="no", denied=True),
            "daemon",
            "WARN",
            "no",
            "group",
        ),
        (
            replace(
                GOOD, ports=(Port(setting="s", number=80, listening=True, process="nginx (pid 7)"),)
            ),
            "port",
            "FAIL",
            "80 (s) is in use by nginx (pid 7)",
            "ss -ltnp",
        ),
        (changed("storage", filesystem="tmpfs"), "storage", "FAIL", "reboot", "data_dir"),
        (changed("storage", free_bytes=1 << 29), "storage", "FAIL", "0.5 GiB", "free some space"),
        (changed("storage", free_bytes=5 << 30), "storage", "WARN", "5.0 GiB", "image list"),
        (changed("storage", filesystem="nfs4"), "storage", "WARN", "network", "local disk"),
        (changed("storage", direct_io=False), "direct-io", "WARN", "lacks O_DIRECT", "ext4"),
        (changed("storage", direct_io=None), "direct-io", "WARN", "not tested", "root"),
        (changed("certificate", not_after=NOW), "certificate", "FAIL", "2030-01-01", "restart"),
        (
            changed("certificate", not_after=NOW + timedelta(days=29)),
            "certificate",
            "WARN",
            "2030-01-30",
            "restart",
        ),
        (changed("certificate", problem="denied"), "certificate", "WARN", "denied", "root"),
        (changed("system", clock_synchronized=False), "clock", "WARN", "clock", "timesyncd"),
        (listed("clock_skew"), "clocks", "WARN", "what: why", "how"),
        (listed("no_quorum"), "quorum", "FAIL", "what: why", "how"),
        (listed("vm_down", "later_kind"), "cluster", "WARN", "what (and 1 more)", "blixard status"),
        (changed("system", hook=False), "hook", "WARN", "virsh can start", "reload"),
        (changed("system", node_unit=""), "autostart", "WARN", "systemd is not running", "boot"),
        (changed("system", node_unit="disabled"), "autostart", "WARN", "disabled", "enable"),
        (
            changed("system", guests_unit="disabled"),
            "libvirt-guests",
            "WARN",
            "powers off the guests",
            "ON_SHUTDOWN=shutdown",
        ),
        (
            changed("native_tls", problem="/etc/pki/qemu/blixard does not exist"),
            "migration",
            "WARN",
            "cannot use native TLS",
            "install.md",
        ),
    ],
)
def test_each_fault_produces_exactly_one_finding(
    facts: Facts, check: str, level: str, message: str, remedy: str
) -> None:
    findings = checks.run_checks(facts)
    (found,) = [finding for finding in findings if finding.level is not Level.OK]
    assert (found.check, found.level) == (check, Level[level])
    assert message in found.message
    assert remedy in found.remedy
    assert checks.has_failure(findings) == (level == "FAIL")
    assert format_findings(findings, quiet=True).count("\n") == 1


def test_kvm_failure_is_fatal_if_kvm_is_required() -> None:
    facts = replace(
        changed("kvm", runs_guest=False),
        requirements=Requirements(
            backend="libvirt", accelerator="kvm", libvirt_uri="qemu:///system"
        ),
    )
    assert [finding.level for finding in checks.check_kvm(facts)] == [Level.FAIL]


def test_libvirt_failure_is_fatal_for_root() -> None:
    facts = replace(
        changed("software", libvirt="", libvirt_problem="refused"),
        access=replace(GOOD.access, is_root=True),
    )
    assert [finding.level for finding in checks.check_libvirt(facts)] == [Level.FAIL]


def test_the_fake_backend_needs_no_libvirt_and_no_kvm() -> None:
    facts = replace(
        changed("software", libvirt="", qemu="", libvirt_problem="missing"),
        requirements=Requirements(backend="fake", accelerator="auto", libvirt_uri=""),
        kvm=Kvm(device=PathFacts(path="/dev/kvm", mode=0o600), cpu_flag=False),
        system=replace(GOOD.system, guests_unit="disabled"),
    )
    assert {finding.level for finding in checks.run_checks(facts)} == {Level.OK}


def test_clocks_that_agree_are_shown_with_their_offsets() -> None:
    members = (Member(name="a", clock=MemberClock()), Member(name="b"))
    findings = checks.run_checks(changed("daemon", members=members))
    (found,) = [finding for finding in findings if finding.check == "clocks"]
    assert (found.level.value, found.message) == ("ok", "a +0.0 s, b unknown")


@pytest.mark.parametrize(
    ("backups", "message", "remedy"),
    [
        (2, "store nas has damaged backups: 2", "blixard vm backup list --store nas"),
        (0, "store nas has damaged pack files: 1", "blixard vm backup prune --store nas"),
    ],
)
def test_damage_in_a_backup_store_is_a_warning(backups: int, message: str, remedy: str) -> None:
    store = VmBackupStore(name="nas", free_bytes=2 << 30, damaged_backups=backups, damaged_packs=1)
    findings = checks.run_checks(changed("daemon", stores=(store,)))
    (finding,) = (finding for finding in findings if finding.check == "backups")
    assert (finding.level, finding.message) == (Level.WARN, message)
    assert remedy in finding.remedy


def test_each_backup_store_has_a_finding() -> None:
    stores = (
        VmBackupStore(name="nas", path="/mnt/nas", free_bytes=2 << 30),
        VmBackupStore(name="small", path="/srv", free_bytes=1 << 20),
        VmBackupStore(name="usb", path="/media/usb", problem="it is not mounted"),
    )
    found = [
        item
        for item in checks.run_checks(changed("daemon", stores=stores))
        if item.check == "backups"
    ]
    assert [item.level for item in found] == [Level.OK, Level.WARN, Level.WARN]
    assert found[2].message == "it is not mounted"


def test_lines_are_aligned_and_name_the_remedy() -> None:
    findings = checks.run_checks(changed("system", clock_synchronized=False))
    lines = format_findings(findings).splitlines()
    assert len(lines) == len(findings)
    (clock,) = [line for line in lines if " clock " in line]
    assert clock.startswith("warn  clock")
    assert clock.endswith("-> apt-get install systemd-timesyncd")


@pytest.mark.parametrize(
    ("active", "command"), [(False, "systemctl enable --now"), (True, "journalctl -u")]
)
def test_an_installed_time_service_is_not_replaced(active: bool, command: str) -> None:
    facts = changed(
        "system", clock_synchronized=False, time_service="chrony", time_service_active=active
    )
    assert finding_of(facts, "clock").remedy.endswith(f"{command} chrony")


def finding_of(facts: Facts, check: str) -> Finding:
    (found,) = (finding for finding in checks.run_checks(facts) if finding.check == check)
    return found


def test_emulation_despite_working_kvm_is_a_warning() -> None:
    emulating = changed("daemon", accelerator="tcg")
    found = finding_of(emulating, "accelerator")
    assert found.level is Level.WARN
    assert "systemctl restart blixardd" in found.remedy
    without_kvm = replace(emulating, kvm=replace(GOOD.kvm, runs_guest=False))
    for facts in (without_kvm, changed("daemon", accelerator="kvm")):
        assert finding_of(facts, "accelerator").level is Level.OK


@pytest.mark.parametrize(("gib", "level"), [(2, Level.WARN), (50, Level.OK)])
def test_low_scratch_space_is_a_warning(gib: int, level: Level) -> None:
    assert finding_of(replace(GOOD, scratch_free_bytes=gib << 30), "scratch").level is level


def test_missing_scratch_directory_is_a_warning() -> None:
    facts = replace(GOOD, scratch_dir="/srv/scratch", scratch_free_bytes=None)
    assert "/srv/scratch is missing" in finding_of(facts, "scratch").message


def test_port_that_opens_on_first_use_is_not_reported_as_a_fault() -> None:
    facts = replace(GOOD, ports=(Port(setting="p2p.bind_address", number=7003),))
    assert finding_of(facts, "port").message == "7003 (p2p.bind_address): free; opened on first use"


def test_relay_and_path_problems_are_warnings() -> None:
    status = TransportStatusReply(
        relays=(
            RelayConnection(url="https://a.example", configured=True, connected=True),
            RelayConnection(url="https://b.example", error="access denied"),
        ),
        paths=(PeerPath(node="n2", path=PathKind.DIRECT), PeerPath(node="n3")),
    )
    findings = checks.run_checks(changed("daemon", transport=status))
    assert [(f.level, f.message) for f in findings if f.check in ("relay", "paths")] == [
        (Level.OK, "connected to https://a.example"),
        (Level.WARN, "https://b.example: access denied"),
        (Level.WARN, "no direct or relayed QUIC path to n3"),
    ]
