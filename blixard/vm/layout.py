"""Where the files of a node's VMs lie. Nobody else joins these paths.

::

    <data>/
      vms/                     0711: QEMU runs under another uid, and passes through
        <uuid>/                a VM's own, which goes with it
          root.qcow2           its root disk: what differs from the image
          seed.iso             what cloud-init reads
          console.log          its serial log; and ``console.log.0`` ..., see services.console_log
          nvram.fd             the variables of its UEFI firmware
          nvram-secure.fd      the same with secure boot, which begin with the keys that it trusts
          tpm.state            the state that its TPM came with, until the hypervisor has it
        old-<id>/              what a VM had here when it was recovered elsewhere
      volumes/
        <uuid>.qcow2           a volume, which outlives the VMs that had it
        old-<id>/<name>.qcow2  the volumes of such a VM
      standby/
        <uuid>/                the copy of another node's VM, see standby.index

"""

from __future__ import annotations

from pathlib import Path


class VmFiles:
    """The files of one VM, whether they are there or not."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.disk = directory / "root.qcow2"
        self.seed = directory / "seed.iso"
        self.console_log = directory / "console.log"
        self.nvram = directory / "nvram.fd"
        self.tpm_state = directory / "tpm.state"

    def variables(self, *, secure_boot: bool) -> Path:
        """Those of its UEFI firmware. Variables without keys would let any loader boot."""
        return self.directory / "nvram-secure.fd" if secure_boot else self.nvram


class Layout:
    """Paths beneath the data directory of a node; touches no disk."""

    def __init__(self, data: Path) -> None:
        self.vms = data / "vms"
        self.volumes = data / "volumes"
        self.standby = data / "standby"

    def vm(self, uuid: str) -> VmFiles:
        """The files of a VM."""
        return VmFiles(self.vms / uuid)

    def volume(self, uuid: str) -> Path:
        """The file of a volume."""
        return self.volumes / f"{uuid}.qcow2"

    def old_disk(self, key: str) -> tuple[Path, Path]:
        """The directories with the old files of a recovered VM, and with those of its volumes."""
        return self.vms / f"old-{key}", self.volumes / f"old-{key}"
