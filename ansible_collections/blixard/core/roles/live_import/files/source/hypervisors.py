# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Inspects, stops and locks a VM of libvirt or Proxmox VE with that hypervisor's own commands."""

from __future__ import annotations

import ipaddress
import json
import os
import re
import subprocess
import time
from typing import NamedTuple
from xml.etree import ElementTree

_MAC = re.compile(r"[0-9a-f]{2}(:[0-9a-f]{2}){5}")
_INTERFACE_NAME = re.compile(r"[A-Za-z0-9_.-]{1,15}")


class SourceError(Exception):
    """A failure whose message is meant for the operator."""


class VmFile(NamedTuple):
    """A disk, or a file with UEFI variables or TPM state. `volume` is Proxmox's volume ID."""

    path: str
    format: str
    is_disk: bool = True
    volume: str = ""


def run(*command: str) -> str:
    """Run a command, and return its output."""
    environment = dict(os.environ, LC_ALL="C.UTF-8", LANGUAGE="")
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", env=environment, check=False
        )
    except FileNotFoundError as error:
        raise SourceError(f"{command[0]} is not installed on the source host") from error
    if done.returncode:
        raise SourceError(f"{' '.join(command)} failed: {' '.join(done.stderr.split())}")
    return done.stdout


class Libvirt:
    """A persistent domain.

    libvirt has no lock for a domain. The definition therefore gets a disk whose file does not exist, which
    makes each start fail before any real disk is opened.
    """

    LOCK_FILE = "/nonexistent/this-vm-was-imported-into-blixard"
    LOCK_TARGET = "vdzz"

    def __init__(self, vm: str) -> None:
        self.vm = vm

    def check(self) -> None:
        info = self._info()
        if info["Persistent"] != "yes":
            raise SourceError(f"{self.vm} is transient, and would vanish when it shuts down: run virsh define first")
        if info["Managed save"] == "yes" or info["State"] not in ("running", "shut off"):
            raise SourceError(f"{self.vm} is paused or saved, so its disks are incomplete: start or resume it first")
        if self._disks(self._virsh("dumpxml")) != self._disks(self.description()):
            raise SourceError(f"{self.vm} runs with other disks than its definition lists: correct the definition")

    def description(self) -> str:
        return self._virsh("dumpxml", "--inactive")

    def files(self, description: str) -> dict[str, VmFile]:
        files, root = self._disks(description), ElementTree.fromstring(description)
        candidates = {}
        for nvram in root.iterfind("os/nvram"):
            path = (nvram.text or "").strip() or _attribute(nvram, "source", "file")
            candidates["nvram"] = VmFile(path, nvram.get("format", "raw"), is_disk=False)
        if root.find("devices/tpm/backend[@type='emulator']") is not None:
            path = f"/var/lib/libvirt/swtpm/{root.findtext('uuid')}/tpm2/tpm2-00.permall"
            candidates["tpm"] = VmFile(path, "raw", is_disk=False)
        # A domain that has never run has neither file.
        files.update((label, file) for label, file in candidates.items() if os.path.exists(file.path))
        return files

    def activate(self, file: VmFile) -> None:
        """Do nothing, because libvirt leaves the volumes of a stopped domain active."""

    def is_running(self) -> bool:
        return self._info()["State"] != "shut off"

    def unlocking_snapshots(self) -> list[str]:
        """Return the snapshots. A revert restores the snapshot's definition, which lacks the lock."""
        return list(filter(None, self._virsh("snapshot-list", "--name").splitlines()))

    def guest_interfaces(self) -> list[dict]:
        request = json.dumps({"execute": "guest-network-get-interfaces"})
        return json.loads(self._virsh("qemu-agent-command", "--timeout", "10", request))["return"]

    def has_autostart(self) -> bool:
        return self._info()["Autostart"] == "enable"

    def set_autostart(self, enabled: bool) -> None:
        self._virsh("autostart", *(() if enabled else ("--disable",)))

    def shut_down(self, timeout_seconds: int) -> None:
        deadline = time.monotonic() + timeout_seconds
        self._virsh("shutdown")
        while self.is_running() and time.monotonic() < deadline:
            time.sleep(0.5)  # virsh cannot wait for a shutdown

    def start(self) -> None:
        self._virsh("start")

    def is_locked(self) -> bool:
        return self.LOCK_FILE in self.description()

    def lock(self) -> None:
        self._virsh("attach-disk", self.LOCK_FILE, self.LOCK_TARGET, "--sourcetype", "file", "--config")

    def unlock(self) -> None:
        self._virsh("detach-disk", self.LOCK_TARGET, "--config")

    def _virsh(self, command: str, *arguments: str) -> str:
        return _virsh(command, "--domain", self.vm, *arguments)

    def _info(self) -> dict[str, str]:
        return _settings(self._virsh("dominfo"))

    def _disks(self, description: str) -> dict[str, VmFile]:
        disks = {}
        for disk in ElementTree.fromstring(description).iterfind("devices/disk"):
            if disk.get("device") in ("cdrom", "floppy"):
                continue
            label = _attribute(disk, "target", "dev")
            if disk.find("shareable") is not None:
                raise SourceError(f"disk {label} is shared, so another VM could change it during the copy: detach it")
            if disk.find(".//encryption") is not None or disk.find("source/slices") is not None:
                raise SourceError(f"disk {label} is encrypted or a slice of a file: convert it with qemu-img first")
            path = _attribute(disk, "source", "file") or _attribute(disk, "source", "dev")
            if disk.get("type") == "volume":
                pool, volume = (_attribute(disk, "source", name) for name in ("pool", "volume"))
                path = _virsh("vol-path", "--pool", pool, "--vol", volume).strip()
            disks[label] = VmFile(path, _attribute(disk, "driver", "type") or "raw")
        return disks


class Proxmox:
    """A QEMU VM of this Proxmox VE node, see qm(1). `vm` is the VM's ID."""

    _FILE_KEY = re.compile(r"(ide|sata|scsi|virtio|efidisk|tpmstate)\d+")
    _ACTIVATE = r"PVE::Storage::activate_volumes(PVE::Storage::config(), \@ARGV)"

    def __init__(self, vm: str) -> None:
        if not vm.isdecimal():
            raise SourceError(f"{vm} is not the ID of a Proxmox VM: see qm list")
        self.vm = vm

    def check(self) -> None:
        if f"vm:{self.vm}" in run("ha-manager", "config").split():
            raise SourceError(f"Proxmox HA could start the VM again: run ha-manager remove vm:{self.vm}")

    def description(self) -> str:
        return re.sub(r"(?m)^cipassword:.*\n", "", self._qm("config"))

    def files(self, description: str) -> dict[str, VmFile]:
        files = {}
        for key, value in _settings(description).items():
            if not self._FILE_KEY.fullmatch(key):
                continue
            options = dict(part.split("=", 1) if "=" in part else ("file", part) for part in value.split(","))
            volume = options.get("file") or options.get("volume", "")
            if options.get("media") == "cdrom" or "cloudinit" in volume:
                continue
            suffix = volume.rpartition(".")[2]
            is_path = volume.startswith("/")
            files[key] = VmFile(
                path=volume if is_path else run("pvesm", "path", volume).strip(),
                format=options.get("format") or (suffix if suffix in ("qcow2", "vmdk") else "raw"),
                is_disk=not key.startswith(("efidisk", "tpmstate")),
                volume="" if is_path else volume,
            )
        return files

    def activate(self, file: VmFile) -> None:
        """Make a volume's device appear. Proxmox deactivates the volumes of a stopped VM."""
        if file.volume and file.path.startswith("/") and not os.path.exists(file.path):
            run("perl", "-MPVE::Storage", "-e", self._ACTIVATE, file.volume)  # pvesm has no such command

    def is_running(self) -> bool:
        return _settings(self._qm("status"))["status"] != "stopped"

    def unlocking_snapshots(self) -> list[str]:
        """Return no snapshot, because Proxmox refuses the rollback of a locked VM."""
        return []

    def guest_interfaces(self) -> list[dict]:
        return json.loads(run("qm", "guest", "cmd", self.vm, "network-get-interfaces"))

    def has_autostart(self) -> bool:
        return _settings(self.description()).get("onboot") == "1"

    def set_autostart(self, enabled: bool) -> None:
        self._qm("set", "--onboot", str(int(enabled)))

    def shut_down(self, timeout_seconds: int) -> None:
        self._qm("shutdown", "--timeout", str(timeout_seconds))

    def start(self) -> None:
        self._qm("start")

    def is_locked(self) -> bool:
        lock = _settings(self.description()).get("lock")
        if lock not in (None, "migrate"):
            raise SourceError(f"VM {self.vm} has the lock '{lock}': wait until that task has ended")
        return lock is not None

    def lock(self) -> None:
        self._qm("set", "--lock", "migrate")

    def unlock(self) -> None:
        self._qm("unlock")

    def _qm(self, command: str, *arguments: str) -> str:
        return run("qm", command, self.vm, *arguments)


def ask_guest_agent(vm: Libvirt | Proxmox, description: str) -> dict:
    """Return the guest's interface names by MAC, and whether one of these interfaces has an address.

    The reply comes from the guest, so a malformed reply counts as no guest agent.
    """
    names, has_address = {}, False
    try:
        for interface in vm.guest_interfaces():
            mac = interface.get("hardware-address", "").lower()
            if not _MAC.fullmatch(mac) or mac not in description.lower():
                continue
            # A bridge or a VLAN shares the MAC of its port, and is listed after that port.
            names.setdefault(mac, interface["name"] if _INTERFACE_NAME.fullmatch(interface["name"]) else "")
            addresses = (ipaddress.ip_address(entry["ip-address"].partition("%")[0]) for entry in interface.get("ip-addresses", ()))
            has_address |= any(not (address.is_link_local or getattr(address, "is_site_local", False)) for address in addresses)
    except (SourceError, ValueError, LookupError, TypeError, AttributeError):
        names, has_address = {}, False
    return {"interface_names": names, "has_address": has_address}


def _virsh(*arguments: str) -> str:
    return run("virsh", "--connect", "qemu:///system", *arguments)


def _settings(text: str) -> dict[str, str]:
    return dict(re.findall(r"(?m)^([^:\n]+):[ \t]*(.*?)[ \t]*$", text))


def _attribute(parent: ElementTree.Element, path: str, name: str) -> str:
    element = parent.find(path)
    return "" if element is None else element.get(name, "")
