"""The rolling role's packages.sh, with the real apt and dpkg on a package database of their own."""

from __future__ import annotations

import fcntl
import os
import platform
import re
import subprocess
from pathlib import Path

import pytest

from ansible_collections.blixard.core.plugins.module_utils._rolling_host import (
    Output,
    PackagePlan,
    parse_package_plan,
)
from tests.collection.conftest import ROOT
from tests.support.programs.debian_package import build_package, index_entry

SCRIPT = ROOT / "ansible_collections/blixard/core/roles/rolling_migration/files/packages.sh"
KERNEL = "linux-image-99-amd64"
FAILS = "echo 'No space left on device'; exit 1"
DIRECTORIES = (
    *("boot", "mirror", "etc/apt/apt.conf.d", "etc/apt/preferences.d", "etc/apt/sources.list.d"),
    *("var/lib/dpkg/info", "var/lib/dpkg/updates", "var/lib/apt/lists/partial"),
    *("var/cache/apt/archives/partial", "var/log/apt"),
)


class Host:
    """Has version 1 of a kernel package, and package lists that know no other version."""

    def __init__(self, root: Path) -> None:
        self.root = root
        for directory in DIRECTORIES:
            (root / directory).mkdir(parents=True)
        (root / "var/lib/dpkg/status").touch()
        (root / "etc/apt/sources.list").write_text(f"deb [trusted=yes] copy:{root}/mirror ./\n")
        (root / "apt.conf").write_text(
            f'Dir "{root}"; Dir::State::status "{root}/var/lib/dpkg/status";\n'
            'APT::Sandbox::User "root"; DPkg::Options { "--log=/dev/null"; };\n'
            f'APT::Update::Post-Invoke {{ "date +%N >{root}/var/stamp"; }};\n'
        )
        self._environment = os.environ | {
            "APT_CONFIG": str(root / "apt.conf"),
            "DPKG_ADMINDIR": str(root / "var/lib/dpkg"),
            "DPKG_FORCE": "not-root",
            "PATH": f"{root}:{os.environ['PATH']}",
        }
        self.run("dpkg", "--log=/dev/null", "--install", self.publish(1)).check_returncode()
        self.update_lists()

    def publish(self, version: int, postinst: str = "true") -> Path:
        package = build_package(self.root / "mirror", KERNEL, version, postinst)
        index = self.root / "mirror/Packages"
        index.write_text(index_entry(package))
        os.utime(index, (version, version))  # apt compares whole seconds
        return package

    def update_lists(self) -> None:
        self.run("apt-get", "update").check_returncode()

    def run(self, *command: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command, env=self._environment, capture_output=True, text=True, check=False
        )

    def script(self, action: str, *accepted: str) -> subprocess.CompletedProcess[str]:
        return self.run("sh", SCRIPT, action, self.root / "boot", *accepted)

    def obstacles(self, action: str, *accepted: str) -> list[str]:
        result = self.script(action, *accepted)
        found = re.findall(r"add (\S+) to blixard_accept", result.stderr)
        assert bool(result.returncode) == bool(found), result.stderr
        return found

    def files(self) -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in self.root.glob("var/**/*") if path.is_file()}


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_the_preview_has_current_lists_and_changes_nothing(host: Host) -> None:
    host.publish(2)
    assert "Inst" not in host.script("simulate").stdout
    before = host.files()
    assert f"Inst {KERNEL} [1] (2 " in host.script("preview").stdout
    assert host.files() == before


@pytest.mark.parametrize("action", ["plan", "preview"])
def test_a_missing_source_is_named(host: Host, action: str) -> None:
    (host.root / "mirror/Packages").unlink()
    result = host.script(action)
    assert result.returncode and "the package lists cannot be updated" in result.stderr
    assert result.stderr.count(f"Failed to fetch copy:{host.root}/mirror") == 1


def test_a_failed_upgrade_forbids_reboots_until_a_corrected_version_is_installed(
    host: Host,
) -> None:
    host.publish(2, FAILS)
    host.update_lists()
    for _ in range(2):
        failed = host.script("upgrade")
        assert failed.returncode
        assert "No space left on device" in failed.stderr and f"package {KERNEL}" in failed.stderr
        assert f"Conf {KERNEL}" in host.script("simulate").stdout
        assert host.obstacles("bootable") == ["boot/packages"]
    host.publish(3)
    host.update_lists()
    upgraded = host.script("upgrade")
    assert (upgraded.returncode, upgraded.stdout, upgraded.stderr) == (0, "", "")
    assert not host.obstacles("bootable")


def test_an_upgrade_that_ended_after_unpacking_is_completed(host: Host) -> None:
    host.run("dpkg", "--log=/dev/null", "--unpack", host.publish(2)).check_returncode()
    assert host.obstacles("bootable") == ["boot/packages"]
    assert host.script("upgrade").returncode == 0
    assert not host.obstacles("bootable")


def test_a_new_kernel_needs_as_much_space_as_the_largest_old_one(host: Host) -> None:
    image = host.root / "boot/initrd.img-1"
    image.touch()
    space = os.statvfs(image)
    os.truncate(image, space.f_blocks * space.f_frsize)  # a sparse file
    assert not host.obstacles("preview")
    host.publish(2)
    assert host.obstacles("preview") == ["boot/space"]
    assert not host.obstacles("preview", "boot/space")


def test_the_kernel_that_will_boot_needs_a_readable_initramfs(host: Host) -> None:
    (host.root / "lsinitramfs").write_text('#!/bin/sh\nexec gzip --test <"$1"\n')
    (host.root / "lsinitramfs").chmod(0o755)
    boot, running = host.root / "boot", platform.release()
    for version in (running, "99.1"):
        (boot / f"vmlinuz-{version}").touch()
    assert not host.obstacles("bootable"), "the host boots without an initramfs"
    whole = subprocess.check_output(["gzip"], input=b"init")
    (boot / f"initrd.img-{running}").write_bytes(whole)
    assert host.obstacles("bootable") == ["boot/initramfs"]
    assert not host.obstacles("bootable", "kernel/99.1")
    (boot / "initrd.img-99.1").write_bytes(whole[:-4])
    assert host.obstacles("bootable") == ["boot/initramfs"]
    (boot / "initrd.img-99.1").write_bytes(whole)
    assert not host.obstacles("bootable")


def test_a_full_boot_directory_forbids_reboots(host: Host) -> None:
    (host.root / "stat").write_text("#!/bin/sh\necho '100 * 1024'\n")  # free blocks * block size
    (host.root / "stat").chmod(0o755)
    assert host.obstacles("bootable") == ["boot/space"]


def plan_of(host: Host, action: str) -> PackagePlan:
    result = host.script(action)
    return parse_package_plan(Output(result.returncode, result.stdout, result.stderr))


@pytest.mark.parametrize("action", ["plan", "preview"])
def test_the_plan_has_new_and_unfinished_packages(host: Host, action: str) -> None:
    driver = build_package(host.root, "driver", 1, "true")
    host.run("dpkg", "--log=/dev/null", "--unpack", driver).check_returncode()
    host.publish(2)
    upgrades = {upgrade["name"]: upgrade for upgrade in plan_of(host, action).upgrades}
    assert upgrades.keys() == {"driver", KERNEL}
    assert upgrades[KERNEL] == {"name": KERNEL, "old": "1", "new": "2"}


@pytest.mark.parametrize("action", ["plan", "preview"])
@pytest.mark.parametrize("cause", ["hold", "kept", "phased"])
def test_an_update_that_apt_omits_is_named_with_its_cause(
    host: Host, action: str, cause: str
) -> None:
    host.publish(2)
    if cause == "hold":
        host.run("apt-mark", "hold", KERNEL).check_returncode()
    else:
        index = host.root / "mirror/Packages"
        field = "Depends: missing" if cause == "kept" else "Phased-Update-Percentage: 0"
        index.write_text(f"{field}\n{index.read_text()}")
        with (host.root / "apt.conf").open("a") as settings:
            settings.write('APT::Get::Never-Include-Phased-Updates "true";\n')
    plan = plan_of(host, action)
    assert not plan.upgrades and not plan.error
    waiting = [(each["name"], each["old"], each["new"], each["cause"]) for each in plan.waiting]
    assert waiting == [(KERNEL, "1", "2", cause)]


def test_any_upgrade_needs_space_for_a_second_initramfs(host: Host) -> None:
    image = host.root / "boot/initrd.img-1"
    image.touch()
    space = os.statvfs(image)
    os.truncate(image, space.f_blocks * space.f_frsize)  # a sparse file
    microcode = build_package(host.root, "microcode", 1, "true")
    host.run("dpkg", "--log=/dev/null", "--unpack", microcode).check_returncode()
    assert host.obstacles("plan") == ["boot/space"]


def test_the_holder_of_the_lock_is_named(host: Host) -> None:
    assert not host.script("lock-holder").stdout
    with (host.root / "var/lib/dpkg/lock-frontend").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        assert f"({os.getpid()})" in host.script("lock-holder").stdout
