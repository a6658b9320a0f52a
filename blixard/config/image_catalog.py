"""Lists the built-in image catalogue, and parses the entries of ``images.catalog``."""

from __future__ import annotations

from collections.abc import Iterable

from blixard.model.errors import BlixardError
from blixard.model.image import CPU_LEVEL_KEY, DEFAULT_USER_KEY, MIN_MEMORY_KEY, CatalogEntry
from blixard.model.syntax import checksums, validate

VERSION_LENGTH_MAX = 48
"""Leaves room for the date that a refresh appends."""


_USER_AND_MEMORY_MIB = {
    "alma": ("almalinux", 1536),
    "debian": ("debian", 512),
    "fedora": ("fedora", 2048),
    "rocky": ("rocky", 1536),
    "ubuntu": ("ubuntu", 1024),
}
_ENTERPRISE_LINUX_CPU_LEVELS = {"9": "x86-64-v2", "10": "x86-64-v3"}


def _entry(name: str, version: str, directory: str, image: str, checksum: str) -> CatalogEntry:
    """docs/design/images.md lists the metadata's sources, and what to check for a new entry."""
    user, memory_mib = _USER_AND_MEMORY_MIB[name]
    metadata = {DEFAULT_USER_KEY: user, MIN_MEMORY_KEY: str(memory_mib)}
    if name in {"alma", "rocky"}:
        metadata[CPU_LEVEL_KEY] = _ENTERPRISE_LINUX_CPU_LEVELS[version]
    return CatalogEntry(
        name=name,
        version=version,
        url=f"{directory}/{image}",
        checksum=f"{directory}/{checksum}",
        metadata=metadata,
    )


def _debian(version: str, codename: str) -> CatalogEntry:
    # The kernel of the smaller variant "genericcloud" lacks the drivers for most devices.
    directory = f"https://cloud.debian.org/images/cloud/{codename}/latest"
    image = f"debian-{version}-generic-amd64.qcow2"
    return _entry("debian", version, directory, image, "SHA512SUMS")


def _ubuntu(version: str, codename: str) -> CatalogEntry:
    directory = f"https://cloud-images.ubuntu.com/releases/{codename}/release"
    image = f"ubuntu-{version}-server-cloudimg-amd64.img"
    return _entry("ubuntu", version, directory, image, "SHA256SUMS")


def _rocky(version: str) -> CatalogEntry:
    directory = f"https://dl.rockylinux.org/pub/rocky/{version}/images/x86_64"
    image = f"Rocky-{version}-GenericCloud-Base.latest.x86_64.qcow2"
    return _entry("rocky", version, directory, image, f"{image}.CHECKSUM")


def _alma(version: str) -> CatalogEntry:
    directory = f"https://repo.almalinux.org/almalinux/{version}/cloud/x86_64/images"
    image = f"AlmaLinux-{version}-GenericCloud-latest.x86_64.qcow2"
    return _entry("alma", version, directory, image, "CHECKSUM")


def _fedora(version: str, compose: str) -> CatalogEntry:
    # download.fedoraproject.org would redirect the checksum file to a third party's mirror.
    releases = "https://dl.fedoraproject.org/pub/fedora/linux/releases"
    image = f"Fedora-Cloud-Base-Generic-{version}-{compose}.x86_64.qcow2"
    checksum = f"Fedora-Cloud-{version}-{compose}-x86_64-CHECKSUM"
    return _entry("fedora", version, f"{releases}/{version}/Cloud/x86_64/images", image, checksum)


BUILT_IN = (
    _alma("9"),
    _alma("10"),
    _debian("12", "bookworm"),
    _debian("13", "trixie"),
    _fedora("44", "1.7"),
    _fedora("45", "1.4"),
    _rocky("9"),
    _rocky("10"),
    _ubuntu("24.04", "noble"),
    _ubuntu("26.04", "resolute"),
)


def _file_name(url: str) -> str:
    return url.partition("?")[0].rpartition("/")[2]


_METADATA_BY_FILE = {_file_name(entry.url): entry.metadata for entry in BUILT_IN}
"""Recognizes a mirror. The entry's name proves nothing: Alma 10 also has a build for x86-64-v2."""


def parse_entry(text: str) -> CatalogEntry | None:
    """Parse ``NAME:VERSION URL CHECKSUM``, or return None. The URLs are not validated."""
    try:
        reference, url, checksum = text.split()
        name, version, _ = validate.image_reference(reference)
        if not checksums.is_url(checksum):
            checksums.parse(checksum)
    except (ValueError, BlixardError):
        return None
    if validate.image_tenant(reference) or not 0 < len(version) <= VERSION_LENGTH_MAX:
        return None
    metadata = _METADATA_BY_FILE.get(_file_name(url), {})
    return CatalogEntry(name=name, version=version, url=url, checksum=checksum, metadata=metadata)


def build_catalog(configured: Iterable[str], *, built_in: bool) -> dict[str, CatalogEntry]:
    """Return the entries by ``NAME:VERSION``. A configured entry replaces a built-in entry."""
    entries = (*(BUILT_IN if built_in else ()), *filter(None, map(parse_entry, configured)))
    return {entry.reference: entry for entry in entries}
