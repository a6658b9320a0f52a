"""Validates the syntax of each request before anything is looked up in the state.

Rules for single fields are in :mod:`blixard.services.validation.fields`. This module adds the rules
that span several fields.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from blixard.model import requests as r
from blixard.model import validate as v
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import invalid
from blixard.model.rule import check_fields
from blixard.model.vm import WaitCondition
from blixard.scheduler.vm.update import given_fields
from blixard.security.policy import DELEGABLE, allowed
from blixard.services.images import sources as image_sources
from blixard.services.validation import clone as checks_clone
from blixard.services.validation import guest as guest_checks
from blixard.services.validation import images as checks_images
from blixard.services.validation import placement as checks_placement
from blixard.services.validation.fields import REQUESTS


def check(request: Value) -> None:
    """Validate a request by the rules for its type. :raises BlixardError: INVALID_ARGUMENT."""
    kind = type(request)
    check_fields(request, REQUESTS.get(kind, {}))
    if (together := _TOGETHER.get(kind)) is not None:
        together(request)


def _create_vm(request: r.CreateVmRequest) -> None:
    v.vm_spec(request.spec, given_fields(request.spec, ()))
    v.image_reference(request.spec.image)


def _update_vm(request: r.UpdateVmRequest) -> None:
    v.vm_spec(request.spec, given_fields(request.spec, request.update_mask))


def _apply_vm(request: r.ApplyVmRequest) -> None:
    v.vm_spec(request.spec, given_fields(request.spec, request.update_mask))
    checks_clone.origin(request)


def _wait_vm(request: r.WaitVmRequest) -> None:
    console = WaitCondition.CONSOLE in request.conditions
    if console != bool(request.console_text):
        raise invalid("console_text", "belongs to the condition 'console': give both or neither")


def _apply_image(request: r.ApplyVmImageRequest) -> None:
    image_sources.check_import(request)
    if not request.sha256 and not request.checksum and not request.absent:
        raise invalid("sha256", "missing: the SHA-256 of the content that is to be present")


def _get_image(request: r.GetVmImageRequest) -> None:
    if not request.sha256:
        v.image_name(request.name)


def _create_token(request: r.CreateTokenRequest) -> None:
    if not request.delegated:
        return
    if not request.tenants:
        raise invalid("delegated", "belongs to a token with tenants: others reach all there is")
    may = [role for role in Role if any(allowed(role, right) for right in DELEGABLE)]
    if request.role not in may:
        names = " or ".join(role.value for role in may)
        raise invalid(
            "role", f"a delegated token sees to tokens and the audit log, which takes role {names}"
        )


def _apply_volume(request: r.ApplyVolumeRequest) -> None:
    if request.size_mib and request.absent:
        raise invalid("size_mib", "does not go together with absent")


def _migrate(request: r.MigrateVmRequest) -> None:
    if request.live_migration and request.offline:
        raise invalid("offline", "does not go together with live_migration")


_TOGETHER: Mapping[type, Callable[[Any], None]] = {
    r.CreateVmRequest: _create_vm,
    r.UpdateVmRequest: _update_vm,
    r.ApplyVmRequest: _apply_vm,
    r.CloneVmRequest: checks_clone.clone_vm,
    r.AdoptVmRequest: checks_clone.adopt_vm,
    r.WaitVmRequest: _wait_vm,
    r.ExecInVmRequest: guest_checks.arguments,
    r.ShareVmImageRequest: image_sources.check_import,
    r.UploadVmImageRequest: image_sources.check_upload,
    r.FetchVmImageRequest: image_sources.check_fetch,
    r.CopyToVmRequest: guest_checks.one_place,
    r.CopyFromVmRequest: guest_checks.one_place,
    r.ApplyVmImageRequest: _apply_image,
    r.GetVmImageRequest: _get_image,
    r.PrefetchVmImageRequest: checks_images.some_nodes,
    r.PinVmImageRequest: checks_images.some_nodes,
    r.ListImageTransfersRequest: checks_images.transfers,
    r.WatchImageTransfersRequest: checks_images.transfers,
    r.SetImageRulesRequest: checks_images.rules,
    r.SetPlacementRulesRequest: checks_placement.placement_rules,
    r.ApplyVolumeRequest: _apply_volume,
    r.MigrateVmRequest: _migrate,
    r.CreateTokenRequest: _create_token,
}
