"""Fixtures for end-to-end tests: a real node on real libvirt, and the demo's guest image."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest

from tests.support.programs.ansible_variables import FAST_STARTUP
from tests.support.programs.daemon import ROOT, DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains, remove_stale_domains, virsh

Playbook = Callable[..., subprocess.CompletedProcess[str]]


def _libvirt_works() -> bool:
    return virsh("version") != ""


@pytest.fixture(scope="session")
def guest_image() -> Path:
    """The demo's guest, built once and kept in .cache."""
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    image.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run([ROOT / "scripts" / "guest-image", image], check=True, capture_output=True)
    return image


@pytest.fixture(scope="module")
def node() -> Iterator[DaemonProcess]:
    """A daemon on libvirt; its guests are removed afterwards."""
    if not _libvirt_works():
        pytest.skip("qemu:///system cannot be opened on this host")
    remove_stale_domains()  # a domain left by a killed run would block its name
    with scratch_directory() as root:
        settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
        settings["backup.stores"] = f"nas={root}/nas"
        daemon = DaemonProcess(root, name="e2e1", settings=settings)
        daemon.start()
        try:
            yield daemon
        finally:
            daemon.close()  # first, because a running daemon defines missing domains again
            remove_domains(daemon.data_dir)


def ansible_environment(home: Path, extra: Mapping[str, str]) -> dict[str, str]:
    """The environment in which Ansible finds the collection and leaves nothing behind."""
    clean = {k: v for k, v in os.environ.items() if not k.startswith(("ANSIBLE_", "BLIXARD_"))}
    return {
        **clean,
        **FAST_STARTUP,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "ANSIBLE_COLLECTIONS_PATH": str(ROOT),
        "ANSIBLE_HOME": str(home),
        "ANSIBLE_LOCALHOST_WARNING": "False",
        "ANSIBLE_NOCOLOR": "1",
        "ANSIBLE_HOST_KEY_CHECKING": "False",
        **extra,
    }


@pytest.fixture
def ansible(node: DaemonProcess, tmp_path: Path) -> Playbook:
    """Run an Ansible command against the node; returns the finished process."""

    def run(*args: str, **extra: str) -> subprocess.CompletedProcess[str]:
        endpoint = {"BLIXARD_ENDPOINT": node.endpoint}
        return subprocess.run(
            args,
            cwd=tmp_path,
            env=ansible_environment(tmp_path / "ansible", {**endpoint, **extra}),
            capture_output=True,
            text=True,
            check=False,
            timeout=200,
        )

    return run
