"""The packaged systemd files, checked by systemd's own tools."""

from __future__ import annotations

import os
import shutil
import signal
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from blixard.daemon.host import facts as host
from blixard.daemon.main import EXIT_CONFIG
from blixard.fileio.priority import BULK_NICENESS
from blixard.security.sandbox import IMAGE_USER

PACKAGING = Path(__file__).parents[2] / "packaging"
UNIT = PACKAGING / "systemd" / "blixardd.service"
GUARD = "blixard.daemon.ha.guard_main"


def needs(program: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(shutil.which(program) is None, reason=f"needs {program}")


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


@needs("systemd-analyze")
def test_unit_exposure_score_is_below_the_threshold() -> None:
    # The threshold is in tenths. An unconfined service scores 96.
    run("systemd-analyze", "security", "--offline=true", "--threshold=38", UNIT)


@needs("systemd-analyze")
@pytest.mark.parametrize("program", ["blixardd", "blixard-guard"])
def test_unit_is_well_formed(tmp_path: Path, program: str) -> None:
    unit = tmp_path / f"{program}.service"
    text = UNIT.with_name(unit.name).read_text()
    unit.write_text(text.replace(f"/usr/bin/{program}", str(shutil.which("true"))))
    output = run("systemd-analyze", "verify", "--man=no", unit)
    assert [line for line in output.splitlines() if unit.name in line] == []


@needs("systemd-analyze")
def test_host_services_target_is_well_formed_and_started_by_the_daemon() -> None:
    """tests/system/lab/test_shutdown_order.py shows the effect on a host that shuts down."""
    target = UNIT.with_name("blixard-host-services.target")
    assert target.name not in run("systemd-analyze", "verify", "--man=no", target)
    assert f"--job-mode=ignore-dependencies start {target.name}\n" in UNIT.read_text()


def test_guard_imports_no_third_party_package() -> None:
    """The guard must start quickly, and whatever has happened to the daemon's dependencies."""
    program = f"import sys; sys.path[:0] = [{str(PACKAGING.parent)!r}]; import {GUARD}; print('ok')"
    assert run(sys.executable, "-I", "-S", "-c", program) == "ok\n"


def test_unit_allows_the_kvm_probe() -> None:
    settings = [line for line in UNIT.read_text().splitlines() if not line.startswith("#")]
    assert "DeviceAllow=/dev/kvm rw" in settings
    assert not any(
        line.startswith(("MemoryDenyWriteExecute", "PrivateDevices")) for line in settings
    )


def test_unit_passes_the_boot_id(monkeypatch: pytest.MonkeyPatch) -> None:
    """The libvirt hook compares the ID with the host's, which the sandbox may hide."""
    setting = next(line for line in UNIT.read_text().splitlines() if line.endswith("=%b"))
    name = setting.removeprefix("Environment=").removesuffix("=%b")
    monkeypatch.setenv(name, "db202a7736e44410aafd6909d4cfb7f6")
    assert host.boot_id() == "db202a77-36e4-4410-aafd-6909d4cfb7f6"
    monkeypatch.delenv(name)
    assert host.boot_id() == Path("/proc/sys/kernel/random/boot_id").read_text().strip()


@needs("systemd-sysusers")
def test_sysusers_creates_the_group_and_the_image_user(tmp_path: Path) -> None:
    (tmp_path / "etc").mkdir()
    run("systemd-sysusers", f"--root={tmp_path}", PACKAGING / "sysusers.d" / "blixard.conf")
    assert (tmp_path / "etc" / "group").read_text().startswith("blixard:")
    users = [line.split(":") for line in (tmp_path / "etc" / "passwd").read_text().splitlines()]
    assert [(user[0], user[-1]) for user in users] == [(IMAGE_USER, "/usr/sbin/nologin")]


def confined(unit: dict[str, str]) -> tuple[str, ...]:
    """Return a command prefix that applies the unit's capability limits."""
    kept = [name.removeprefix("CAP_").lower() for name in unit["CapabilityBoundingSet"].split()]
    bounds = ",".join(["-all", *(f"+{name}" for name in kept)])
    return "setpriv", f"--bounding-set={bounds}", "--inh-caps=-all", "--no-new-privs"


SANDBOX_SCRIPT = """
import asyncio, os, sys
from pathlib import Path
from blixard.security.sandbox import Identity, Limits, Sandbox
from blixard.hypervisor.disks import qemu_img

async def main(directory):
    sandbox = Sandbox(Identity(65404, 65404))
    disk = Path(directory) / "disk.qcow2"
    qemu_img.image_sandbox = lambda: sandbox
    await qemu_img.create_qcow2(disk, 1 << 20)
    await qemu_img.resize_qcow2(disk, 2 << 20)
    assert disk.stat().st_uid == 0
    try:
        await sandbox.run("sleep", ("600.5",), limits=Limits(wall_seconds=0.3))
    except TimeoutError:
        print("killed on timeout")

asyncio.run(main(sys.argv[1]))
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root has capabilities to lose")
@needs("qemu-img")
def test_unit_capabilities_suffice_for_the_sandbox(tmp_path: Path) -> None:
    """The sandbox switches users, grants file access and kills the process."""
    unit = dict(line.split("=", 1) for line in UNIT.read_text().splitlines() if "=" in line)
    assert "killed on timeout" in run(
        *confined(unit), sys.executable, "-c", SANDBOX_SCRIPT, tmp_path
    )


CHECK_STOPPED_SCRIPT = """
import sys
from blixard.hypervisor.libvirt.domain.process import is_stopped_by_signal
assert is_stopped_by_signal(int(sys.argv[1]))
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")
@needs("unshare")
def test_the_unit_sees_the_processes_of_guests() -> None:
    """QEMU runs as another user, and the unit lacks the capability to see all processes."""
    unit = dict(line.split("=", 1) for line in UNIT.read_text().splitlines() if "=" in line)
    hidden = {"default": "off"}.get(mode := unit.get("ProtectProc", "default"), mode)
    proc = f"mount -t proc -o hidepid={hidden} proc /proc"
    isolated = ("unshare", "--mount", "--propagation", "private", "sh", "-c")
    if subprocess.run((*isolated, proc), check=False, capture_output=True).returncode:
        pytest.skip("no /proc can be mounted here")
    with subprocess.Popen(("sleep", "600"), user=65404, group=65404) as process:
        try:
            os.kill(process.pid, signal.SIGSTOP)
            os.waitpid(process.pid, os.WUNTRACED)
            # /proc hides nothing from group root, but the unit runs with another group.
            grouped = ("setpriv", "--regid=65403", "--clear-groups")
            watch = (
                *grouped,
                *confined(unit),
                sys.executable,
                "-c",
                CHECK_STOPPED_SCRIPT,
                str(process.pid),
            )
            run(*isolated, f'{proc} && exec "$@"', "sh", *watch)
        finally:
            process.kill()


@needs("systemd-tmpfiles")
def test_tmpfiles_modes_match_the_unit(tmp_path: Path) -> None:
    (tmp_path / "etc").mkdir()
    run("systemd-sysusers", f"--root={tmp_path}", PACKAGING / "sysusers.d" / "blixard.conf")
    conf = PACKAGING / "tmpfiles.d" / "blixard.conf"
    run("systemd-tmpfiles", f"--root={tmp_path}", "--create", conf)
    unit = dict(line.split("=", 1) for line in UNIT.read_text().splitlines() if "=" in line)
    for path, setting in (("var/lib", "StateDirectory"), ("run", "RuntimeDirectory")):
        mode = (tmp_path / path / unit[setting]).stat().st_mode
        assert stat.S_IMODE(mode) == int(unit[f"{setting}Mode"], 8)


def test_the_unit_waits_for_its_kernel_modules() -> None:
    """tests/system/real_host shows the effect on a host that boots."""
    lines = [line.split("=", 1) for line in UNIT.read_text().splitlines() if "=" in line]
    modules = {f"modprobe@{name}.service" for name in ("kvm_intel", "kvm_amd", "tcp_bbr")}
    for setting in ("Wants", "After"):
        assert modules <= {unit for key, units in lines if key == setting for unit in units.split()}
    assert ["RestartPreventExitStatus", str(EXIT_CONFIG)] in lines


def test_bulk_work_has_neither_the_priority_nor_the_oom_score_of_the_daemon() -> None:
    program = """
import asyncio, os, pathlib
from blixard.fileio.priority import lower_priority
from blixard.security.sandbox import Sandbox
(score := pathlib.Path("/proc/self/oom_score_adj")).write_text("900")  # lowering needs privileges
print(asyncio.run(Sandbox(None).run("sh", ("-c", "nice; cat {}".format(score)))).stdout.decode())
lower_priority()
print(os.nice(0), score.read_text())
"""
    lowered = str(min(os.nice(0) + BULK_NICENESS, 19))
    assert run(sys.executable, "-c", program).split() == [lowered, "0"] * 2
