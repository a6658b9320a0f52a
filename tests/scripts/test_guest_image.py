"""Tests that the demo guest boots, runs its seed, handles the power button and is reproducible."""

import hashlib
import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path

import pycdlib
import pytest

ROOT = Path(__file__).parents[2]
BOOT_TIMEOUT_S = 240  # under TCG on a busy machine; about 4 s on an idle one

# Other tests build and boot the image in every run, so these are marked long. The timeout allows
# for a slow package archive and a busy machine.
pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(tmp_path_factory.mktemp("guest") / "guest.qcow2")


def build(out: Path) -> Path:
    subprocess.run([ROOT / "scripts/guest-image", out], check=True, stdin=subprocess.DEVNULL)
    return out


def digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def write_seed(path: Path, user_data: bytes, meta_data: bytes) -> Path:
    iso = pycdlib.PyCdlib()
    iso.new(interchange_level=3, joliet=3, rock_ridge="1.09", vol_ident="cidata")
    for name, short, data in (
        ("user-data", "/USERDATA.;1", user_data),
        ("meta-data", "/METADATA.;1", meta_data),
    ):
        iso.add_fp(BytesIO(data), len(data), short, rr_name=name, joliet_path=f"/{name}")
    iso.write(str(path))
    iso.close()
    return path


class Guest:
    """A running qemu with its serial console in a file and its QMP socket beside it."""

    def __init__(self, directory: Path, image: Path, seed: Path | None, *firmware: str) -> None:
        self.console = directory / "console.log"
        self._qmp_path = directory / "qmp.sock"
        arguments = [
            "qemu-system-x86_64", "-accel", "tcg", "-m", "128", "-display", "none",
            "-nodefaults", "-serial", f"file:{self.console}",
            "-qmp", f"unix:{self._qmp_path},server=on,wait=off",
            "-drive", f"file={image},if=virtio,format=qcow2,snapshot=on",
            "-nic", "user,model=virtio-net-pci", *firmware,
        ]  # fmt: skip
        if seed is not None:
            arguments += ["-drive", f"file={seed},if=virtio,format=raw,readonly=on"]
        self.process = subprocess.Popen(arguments, stdin=subprocess.DEVNULL)

    def wait_for(self, text: str) -> str:
        deadline = time.monotonic() + BOOT_TIMEOUT_S
        while time.monotonic() < deadline:
            seen = self.console.read_text(errors="replace") if self.console.exists() else ""
            if text in seen:
                return seen
            assert self.process.poll() is None, f"qemu ended; console: {seen}"
            time.sleep(0.1)
        raise AssertionError(f"{text!r} is not on the console: {seen}")

    def press_power_button(self) -> None:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self._qmp_path))
            stream = connection.makefile("rw")
            stream.readline()  # the greeting
            for command in ("qmp_capabilities", "system_powerdown"):
                stream.write(json.dumps({"execute": command}) + "\n")
                stream.flush()
                stream.readline()


@pytest.fixture
def guests(tmp_path: Path) -> Iterator[list[Guest]]:
    running: list[Guest] = []
    yield running
    for guest in running:
        guest.process.kill()
        guest.process.wait()


def test_runs_its_seed_and_handles_the_power_button(
    image: Path, tmp_path: Path, guests: list[Guest]
) -> None:
    script = b"#!/bin/sh\necho READY $((40 + 2)) on $(hostname), $(ip -4 -o addr show eth0)\n"
    seed = write_seed(tmp_path / "seed.iso", script, b"instance-id: i-1\nlocal-hostname: web1\n")
    guest = Guest(tmp_path, image, seed)
    guests.append(guest)
    seen = guest.wait_for("web1:/# ")
    ready = next(line for line in seen.splitlines() if "READY" in line)
    assert "READY 42 on web1" in ready
    assert "10.0.2.15/24" in ready
    guest.press_power_button()
    assert guest.process.wait(timeout=BOOT_TIMEOUT_S) == 0


def test_ignores_user_data_that_is_not_a_script(
    image: Path, tmp_path: Path, guests: list[Guest]
) -> None:
    seed = write_seed(tmp_path / "seed.iso", b"#cloud-config\nruncmd: []\n", b"instance-id: i-2\n")
    guest = Guest(tmp_path, image, seed)
    guests.append(guest)
    assert "user-data is not a script" in guest.wait_for("tiny-debian:/# ")


def test_boots_without_a_seed(image: Path, tmp_path: Path, guests: list[Guest]) -> None:
    guest = Guest(tmp_path, image, None)
    guests.append(guest)
    assert "user-data" not in guest.wait_for("tiny-debian:/# ")


def test_boots_with_uefi(image: Path, tmp_path: Path, guests: list[Guest]) -> None:
    code, variables = (Path(f"/usr/share/OVMF/OVMF_{part}_4M.fd") for part in ("CODE", "VARS"))
    if not code.exists():
        pytest.skip("the package ovmf is not installed")
    stored = tmp_path / "variables.fd"
    stored.write_bytes(variables.read_bytes())
    guest = Guest(
        tmp_path,
        image,
        None,
        *("-m", "256"),  # in 128 MiB the firmware itself leaves no room for the kernel
        *("-drive", f"if=pflash,format=raw,readonly=on,file={code}"),
        *("-drive", f"if=pflash,format=raw,file={stored}"),
    )
    guests.append(guest)
    seen = guest.wait_for("tiny-debian:/# ")
    assert "BdsDxe: starting Boot" in seen


def test_the_same_inputs_give_the_same_bytes(image: Path, tmp_path: Path) -> None:
    again = build(tmp_path / "again.qcow2")
    assert digest(again) == digest(image)


def test_keeps_an_image_built_from_the_same_inputs(image: Path) -> None:
    before = os.stat(image)
    build(image)
    after = os.stat(image)
    assert (after.st_ino, after.st_mtime_ns) == (before.st_ino, before.st_mtime_ns)
