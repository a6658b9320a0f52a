"""Validates a domain's values for every backend, before anything is changed.

The checks reject unsafe paths, and values that would make an invalid domain definition. Policy,
such as quotas, is enforced elsewhere.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from pathlib import Path, PurePosixPath

from blixard.hypervisor.contract.backend import Domain, Nic, Overlay, Seed
from blixard.hypervisor.host.layout import VmFiles, driver_of, is_in_pool
from blixard.model.device import DeviceBus
from blixard.model.errors import invalid
from blixard.model.pool_drivers import PoolDriver
from blixard.model.syntax.validate import nat_address, vm_name
from blixard.model.vm import BUILT_IN_NETWORKS, USER_NETWORK, Firmware

BASE_FORMATS = ("raw", "qcow2")
SECTOR_BYTES = 512
# Deep enough that / or a top-level directory can never be removed as a domain's directory.
MIN_DIRECTORY_PARTS = 3
DISKS_MAX = 16

_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_OWNER = re.compile(r"[A-Za-z0-9._-]{0,128}")
_MAC = re.compile(r"[0-9a-f][02468ace](:[0-9a-f]{2}){5}")
_DEVICE_ID = re.compile(r"[0-9a-f]{4}:[0-9a-f]{4}")
_DEVICE_ADDRESS = {
    DeviceBus.PCI: re.compile(r"[0-9a-f]{4,8}:[0-9a-f]{2}:[0-9a-f]{2}\.[0-7]"),
    DeviceBus.USB: re.compile(r"[0-9]+-[0-9]+(\.[0-9]+)*"),
}
# XML 1.0 section 2.2 forbids most control characters, and a newline in a path is a mistake.
_UNPRINTABLE = re.compile("[\x00-\x1f\x7f\ud800-\udfff\ufffe\uffff]")


def check_uuid(uuid: str) -> str:
    """Return `uuid`. Raise INVALID_ARGUMENT unless it is in canonical lower-case form."""
    if not _UUID.fullmatch(uuid):
        raise invalid("uuid", f"{uuid!r} is not a lower-case UUID (8-4-4-4-12 hex digits)")
    return uuid


def check_owner(owner: str) -> str:
    """Return `owner`, the ID of the backend that manages a domain, which may be empty.

    Raises INVALID_ARGUMENT if the ID is malformed.
    """
    if not _OWNER.fullmatch(owner):
        raise invalid("owner", f"{owner!r} must be at most 128 letters, digits, '.', '_' or '-'")
    return owner


def check_name(name: str) -> str:
    """Return `name`. Raise INVALID_ARGUMENT unless it is a valid domain name."""
    if not _NAME.fullmatch(name):
        raise invalid(
            "name",
            f"{name[:80]!r} must be 1-63 letters, digits, dots, underscores or hyphens"
            " and begin with a letter or digit",
        )
    return name


def check_size(field: str, size_bytes: int) -> int:
    """Return the size. Raise INVALID_ARGUMENT unless it is a positive number of sectors."""
    if size_bytes < SECTOR_BYTES or size_bytes % SECTOR_BYTES:
        raise invalid(field, f"{size_bytes} must be a positive multiple of {SECTOR_BYTES}")
    return size_bytes


def check_directory(directory: str) -> PurePosixPath:
    """Return the directory's path. Raise INVALID_ARGUMENT unless it is safe to remove."""
    path = check_path("directory", directory)
    if len(path.parts) < MIN_DIRECTORY_PARTS:
        raise invalid(
            "directory",
            f"{directory!r} is too close to the root directory to be a domain's directory",
        )
    return path


def nvram_path(domain: Domain) -> str:
    """Return the path of a domain's UEFI variables, which is in the domain's directory."""
    return str(VmFiles(Path(domain.directory)).uefi_variables(secure_boot=domain.secure_boot))


def check_domain(domain: Domain, networks: Collection[str] = BUILT_IN_NETWORKS) -> None:
    """Raise INVALID_ARGUMENT, naming the field, for the first invalid value.

    :param networks: names of the networks that the backend has.
    """
    check_uuid(domain.uuid)
    check_name(domain.name)
    for guest_uuid in filter(None, (domain.generation_uuid, domain.smbios_uuid)):
        check_uuid(guest_uuid)  # becomes part of a QEMU argument
    for field in ("vcpus", "memory_mib"):
        if getattr(domain, field) < 1:
            raise invalid(field, f"{getattr(domain, field)} must be at least 1")
        maximum = getattr(domain, f"max_{field}")
        if maximum and maximum < getattr(domain, field):
            raise invalid(f"max_{field}", f"{maximum} must be 0, or at least {field}")
    if domain.revision < 0:
        raise invalid("revision", f"{domain.revision} must not be negative")
    directory = check_directory(domain.directory)
    _check_inside("console_log", domain.console_log, directory)
    if domain.seed is not None:
        _check_seed(domain.seed, directory)
    _check_overlay(domain.overlay, directory)
    _check_distinct(domain)
    _check_devices(domain)
    for index, nic in enumerate(domain.nics):
        _check_nic(index, nic, networks)
    if len({nic.mac for nic in domain.nics}) < len(domain.nics):
        raise invalid("nics", "each NIC must have a unique MAC address")
    _check_disks(domain, directory)
    _check_io_limits(domain)


def _check_io_limits(domain: Domain) -> None:
    limits = domain.io_limits
    for name in ("disk_mib_per_second", "disk_iops", "network_mbit_per_second"):
        if getattr(limits, name) < 0:
            raise invalid(f"io_limits.{name}", f"{getattr(limits, name)} must not be negative")
    for volume, budget in limits.volumes:
        if min(budget) < 0:
            raise invalid("io_limits.volumes", f"the limits of {volume} must not be negative")
    if limits.network_mbit_per_second and any(nic.network == USER_NETWORK for nic in domain.nics):
        raise invalid("io_limits.network_mbit_per_second", "cannot be enforced on network 'user'")


def _check_seed(seed: Seed, directory: PurePosixPath) -> None:
    _check_inside("seed.path", seed.path, directory)
    for field in ("hostname", "instance_id", "user_data", "network_config"):
        try:
            getattr(seed, field).encode()
        except UnicodeEncodeError as error:  # the text may be secret, so quote none of it
            raise invalid(
                f"seed.{field}", f"cannot be encoded as UTF-8 at character {error.start}"
            ) from None


def _check_overlay(overlay: Overlay, directory: PurePosixPath) -> None:
    if not is_in_pool(check_disk_path("overlay.path", overlay.path)):
        _check_inside("overlay.path", overlay.path, directory)
    base = check_path("overlay.base_path", overlay.base_path)
    if base.is_relative_to(directory):
        raise invalid(
            "overlay.base_path", f"{overlay.base_path!r} must be outside the domain's directory"
        )
    if overlay.base_format not in BASE_FORMATS:
        raise invalid("overlay.base_format", f"{overlay.base_format!r} must be raw or qcow2")
    check_size("overlay.size_bytes", overlay.size_bytes)


def _check_devices(domain: Domain) -> None:
    for device in (device for assignment in domain.devices for device in assignment.devices):
        if not _DEVICE_ADDRESS[device.bus].fullmatch(device.address):
            raise invalid("devices", f"{device.address!r} is not a {device.bus.upper()} address")
        if not _DEVICE_ID.fullmatch(device.id):
            raise invalid("devices", f"{device.id!r} must have the form VENDOR:PRODUCT")


def _check_distinct(domain: Domain) -> None:
    paths = [domain.console_log, domain.overlay.path]
    if domain.seed is not None:
        paths.append(domain.seed.path)
    if domain.firmware is Firmware.UEFI:
        paths.append(nvram_path(domain))
    if len(set(paths)) < len(paths):
        raise invalid(
            "overlay.path", "the overlay, seed, NVRAM and console log must have different paths"
        )


def _check_nic(index: int, nic: Nic, networks: Collection[str]) -> None:
    if not _MAC.fullmatch(nic.mac):
        raise invalid(
            f"nics.{index}.mac",
            f"{nic.mac!r} must be a lower-case unicast address such as 52:54:00:12:34:56",
        )
    if nic.network not in networks:
        raise invalid(
            f"nics.{index}.network",
            f"there is no network {nic.network!r} on this node (networks: {', '.join(networks)})",
        )
    if nic.address:
        nat_address(nic.address, f"nics.{index}.address")


def _check_disks(domain: Domain, directory: PurePosixPath) -> None:
    if len(domain.disks) > DISKS_MAX:
        raise invalid("disks", f"too many disks ({len(domain.disks)}): the maximum is {DISKS_MAX}")
    for index, disk in enumerate(domain.disks):
        if not _NAME.fullmatch(disk.name):
            raise invalid(f"disks.{index}.name", f"{disk.name!r} is not a valid volume name")
        if driver_of(disk.path, f"disks.{index}.path") is PoolDriver.DIRECTORY:
            _check_outside(f"disks.{index}.path", disk.path, directory)
    for field in ("name", "path"):
        if len({getattr(disk, field) for disk in domain.disks}) < len(domain.disks):
            raise invalid("disks", f"each disk must have a unique {field}")
    if domain.cdrom is not None:
        _check_outside("cdrom.path", domain.cdrom.path, directory)
    if domain.drivers is not None:
        _check_outside("drivers.path", domain.drivers.path, directory)


def _check_outside(field: str, path: str, directory: PurePosixPath) -> None:
    if check_path(field, path).is_relative_to(directory):
        raise invalid(field, f"{path!r} must be outside the domain's directory")


def _check_inside(field: str, path: str, directory: PurePosixPath) -> None:
    if check_path(field, path).parent != directory:
        raise invalid(field, f"{path!r} must be directly inside {str(directory)!r}")


def check_disk_path(field: str, path: str) -> str:
    """Return `path`. Raise INVALID_ARGUMENT unless it names an RBD image or passes `check_path`."""
    if driver_of(path, field) is PoolDriver.DIRECTORY:
        check_path(field, path)
    return path


def check_path(field: str, path: str) -> PurePosixPath:
    """Return `path` as a path object. Raise INVALID_ARGUMENT unless absolute and normalized."""
    problem = _path_problem(path)
    if problem is not None:
        raise invalid(field, f"{path!r} {problem}")
    return PurePosixPath(path)


def _path_problem(path: str) -> str | None:
    pure = PurePosixPath(path)
    if not path.startswith("/"):
        return "must be an absolute path"
    if _UNPRINTABLE.search(path):
        return "contains a control character"
    if str(pure) != path or ".." in pure.parts or path.startswith("//"):
        return "must be written without '..', '.', doubled or trailing slashes"
    return None


def check_dns_names(names: Mapping[str, str]) -> None:
    """Raise INVALID_ARGUMENT unless `names` maps IPv4 addresses to DNS labels."""
    for address, name in names.items():
        nat_address(address, "names")
        vm_name(name, "names")
