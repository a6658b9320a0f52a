"""Volumes of the in-memory cluster. A volume is created or grown when a client waits for it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.volume import Volume, VolumeState


class MemoryVolumes:
    """Handlers for volumes. If `full` is set, creating or growing a volume fails."""

    def __init__(self) -> None:
        self.found: dict[str, Volume] = {}
        self.full = False

    def handlers(self) -> dict[str, Callable[[Any], Awaitable[Value]]]:
        return {
            "CreateVolume": self._create,
            "ResizeVolume": self._resize,
            "DeleteVolume": self._delete,
            "GetVolume": self._get,
            "ListVolumes": self._list,
        }

    def _volume(self, name: str) -> Volume:
        if name not in self.found:
            raise BlixardError(Code.NOT_FOUND, f"there is no volume {name}", field="name")
        return self.found[name]

    async def _create(self, request: r.CreateVolumeRequest) -> Value:
        volume = Volume(name=request.name, node="demo1", size_mib=request.size_mib)
        self.found[request.name] = volume
        return r.VolumeReply(volume=volume)

    async def _resize(self, request: r.ResizeVolumeRequest) -> Value:
        volume = replace(self._volume(request.name), size_mib=request.size_mib)
        self.found[request.name] = volume
        return r.VolumeReply(volume=volume)

    async def _delete(self, request: r.DeleteVolumeRequest) -> Value:
        volume = replace(self._volume(request.name), state=VolumeState.DELETING)
        self.found[request.name] = volume
        return r.VolumeReply(volume=volume)

    async def _get(self, request: r.GetVolumeRequest) -> Value:
        volume = self._volume(request.name)
        if request.wait_seconds and volume.state is VolumeState.DELETING:
            del self.found[request.name]
            return await self._get(request)
        if request.wait_seconds and self.full:
            volume = replace(volume, state=VolumeState.FAILED, message="no space left")
        elif request.wait_seconds:
            volume = replace(volume, state=VolumeState.READY, seen_mib=volume.size_mib)
        self.found[request.name] = volume
        return r.VolumeReply(volume=volume)

    async def _list(self, request: r.ListVolumesRequest) -> Value:
        found = (v for v in self.found.values() if request.vm in {"", v.attached_to})
        return r.ListVolumesReply(volumes=tuple(found))
