"""Declares the RPCs for host devices and device classes."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.rule import NO_RULE, optional
from blixard.services.base.rpc import Rpc
from blixard.services.devices import service
from blixard.services.validation import devices

_NAME = {"name": devices.NAME}

RPCS = (
    Rpc(
        r.SetDeviceClassRequest,
        service.set_class,
        {"spec": NO_RULE._replace(required=True), "update_mask": devices.MASK},
        check=devices.check_set_class,
    ),
    Rpc(r.DeleteDeviceClassRequest, service.delete_class, _NAME),
    Rpc(r.GetDeviceClassRequest, service.get_class, _NAME),
    Rpc(r.ListDeviceClassesRequest, service.list_classes),
    Rpc(r.ListDevicesRequest, service.list_devices, {"node": optional(devices.NAME)}),
)
