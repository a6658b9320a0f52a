"""Builds images of a Debian system before and after a package upgrade.

"Before" uses only the release's main archive. "After" adds the updates and security archives. Each
image gets a new file system, as distribution images do, so the files are at different offsets.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.report import CannotMeasure, Progress

RELEASE = "bookworm"
ARCHIVE = "http://deb.debian.org/debian"
SECURITY = "http://deb.debian.org/debian-security"
FORMATS = {
    "raw": [],
    "qcow2": ["-O", "qcow2"],
    "compressed": ["-c", "-O", "qcow2"],
}
"""The ``qemu-img convert`` options for each format. Raw images need no conversion."""

_SMALL_PACKAGES = ["openssl"]
_CLOUD_IMAGE_PACKAGES = [
    "ca-certificates", "curl", "linux-image-cloud-amd64", "locales", "openssh-server", "openssl",
    "python3", "qemu-guest-agent", "sudo", "systemd-sysv", "vim-tiny",
]  # fmt: skip


def build_images(directory: Path, *, small: bool, progress: Progress) -> None:
    """Build ``before.FORMAT`` and ``after.FORMAT`` in a directory, unless they exist.

    :param small: build a minimal system without a kernel.
    :raises CannotMeasure: if a program is missing or fails.
    """
    if (directory / "done").exists():
        return
    root = install_debian(directory, progress, small=small)
    _make_image(directory, root, "before", small=small)
    progress("upgrading its packages")
    _upgrade(directory, root)
    _make_image(directory, root, "after", small=small)
    shutil.rmtree(root)
    (directory / "done").touch()


def install_debian(
    directory: Path, progress: Progress, *, small: bool = False, extra_packages: Sequence[str] = ()
) -> Path:
    """Empty a directory, install Debian below it, and return the system's root.

    :raises CannotMeasure: if a program is missing or fails.
    """
    for program in ("debootstrap", "mkfs.ext4", "qemu-img"):
        if shutil.which(program) is None:
            raise CannotMeasure(f"{program} is not installed")
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    root = directory / "root"
    progress(f"installing Debian {RELEASE} below {directory}; takes minutes")
    packages = [*(_SMALL_PACKAGES if small else _CLOUD_IMAGE_PACKAGES), *extra_packages]
    run_logged(
        directory, "debootstrap", "--variant=minbase", f"--include={','.join(packages)}",
        RELEASE, root, ARCHIVE,
    )  # fmt: skip
    _copy_network_settings(root)
    _empty_caches(directory, root)
    return root


def run_logged(directory: Path, *command: str | Path) -> None:
    """Run a program and append its output to the log."""
    log = directory / "log"
    with log.open("ab") as output:
        done = subprocess.run(
            list(map(str, command)), stdout=output, stderr=output, check=False,
            env={**os.environ, "DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C.UTF-8"},
        )  # fmt: skip
    if done.returncode:
        last = "; ".join(log.read_text(errors="replace").splitlines()[-3:])
        raise CannotMeasure(f"{command[0]} failed, see {log}: {last}")


def _copy_network_settings(root: Path) -> None:
    shutil.copy("/etc/resolv.conf", root / "etc/resolv.conf")
    for file in Path("/etc/apt/apt.conf.d").iterdir():
        if "Acquire::" in file.read_text(errors="replace"):
            shutil.copy(file, root / "etc/apt/apt.conf.d")


def _upgrade(directory: Path, root: Path) -> None:
    sources = root / "etc/apt/sources.list"
    before = sources.read_text()
    sources.write_text(
        f"{before}\ndeb {ARCHIVE} {RELEASE}-updates main\ndeb {SECURITY} {RELEASE}-security main\n"
    )
    with mount_proc(root):
        run_logged(directory, "chroot", root, "apt-get", "-q", "update")
        run_logged(directory, "chroot", root, "apt-get", "-qy", "dist-upgrade")
    sources.write_text(before)
    _empty_caches(directory, root)


@contextlib.contextmanager
def mount_proc(root: Path) -> Iterator[None]:
    """Mount /proc in a system's root for the duration of the block."""
    subprocess.run(["mount", "-t", "proc", "proc", root / "proc"], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", root / "proc"], check=True)


def _empty_caches(directory: Path, root: Path) -> None:
    run_logged(directory, "chroot", root, "apt-get", "clean")
    shutil.rmtree(root / "var/lib/apt/lists")
    shutil.rmtree(root / "debootstrap", ignore_errors=True)


def _make_image(directory: Path, root: Path, name: str, *, small: bool) -> None:
    raw = directory / f"{name}.raw"
    run_logged(directory, "mkfs.ext4", "-q", "-d", root, raw, "1G" if small else "2G")
    for form, options in FORMATS.items():
        if options:
            run_logged(
                directory, "qemu-img", "convert", *options, "-f", "raw", raw,
                directory / f"{name}.{form}",
            )  # fmt: skip
