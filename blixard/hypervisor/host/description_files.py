"""Reads and writes the descriptions in a data directory or a directory pool. Functions block."""

from __future__ import annotations

from pathlib import Path

from blixard.hypervisor.host.files import make_directory, write_private
from blixard.hypervisor.host.layout import UUID, Layout
from blixard.model.replicated.descriptions import NODE_DATA, DataKind, DataRef, FoundData


def load(layout: Layout, name: str) -> bytes:
    """Return a description's content; b'' if there is none."""
    try:
        return layout.description(name).read_bytes()
    except FileNotFoundError:
        return b""


def save(layout: Layout, name: str, content: bytes) -> None:
    """Durably replace a description. b'' removes it, which a crash may undo without harm."""
    path = layout.description(name)
    if not content:
        if name.startswith(f"{DataKind.VOLUME}-"):  # A lost volume can leave its marker.
            layout.capture_marker(name).unlink(missing_ok=True)
        layout.former_capture_marker(name).unlink(missing_ok=True)
        path.unlink(missing_ok=True)
        return
    try:
        write_private(path, content)
    except FileNotFoundError:
        make_directory(layout.descriptions)
        write_private(path, content)


def list_described(data: Layout) -> list[DataRef]:
    """Return the guest data that is described in a data directory, even if the data is gone."""
    names = (path.stem.partition("-") for path in data.descriptions.glob("*.json"))
    kinds = set(DataKind) - {DataKind.NODE}
    return sorted(DataRef(DataKind(kind), key) for kind, _, key in names if kind in kinds)


def find(data: Layout, ref: DataRef) -> FoundData | None:
    """Return data in a data directory, without its description; None if it does not exist."""
    disk: Path | None = None
    directories: tuple[Path, ...] = ()
    match ref.kind:
        case DataKind.VM:
            disk, directories = data.root_disk(ref.key), (data.vm(ref.key).directory,)
        case DataKind.VOLUME:
            disk = data.volume(ref.key)
        case DataKind.REPLICA:
            directories = (data.replicas / ref.key,)
        case DataKind.OLD_DISK:
            directories = data.old_disk_directories(ref.key)
        case DataKind.NODE:
            directories = (data.descriptions.parent,)
    path = next((path for path in (disk, *directories) if path and path.exists()), None)
    return FoundData(ref, str(path), is_disk=path is disk) if path else None


def find_all(data: Layout) -> list[FoundData]:
    """Return what has data or a description in a data directory. Reads no description."""
    described = set(list_described(data))
    refs = {NODE_DATA, *described}
    kinds = {data.vms: DataKind.VM, data.volumes: DataKind.VOLUME, data.replicas: DataKind.REPLICA}
    for directory, kind in kinds.items():
        for path in directory.iterdir() if directory.exists() else ():
            if UUID.fullmatch(path.stem):
                refs.add(DataRef(kind, path.stem))
            elif path.name.startswith("old-"):
                refs.add(DataRef(DataKind.OLD_DISK, path.name.removeprefix("old-")))
    found = (find(data, ref) or FoundData(ref, "", is_disk=False) for ref in sorted(refs))
    return [each for each in found if each.path or each.ref in described]
