"""The older form of a request keeps every map entry, and the bytes that retries depend on."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from msgspec import inspect

from blixard.model.base import Value
from blixard.model.replicated import legacy_json
from blixard.model.requests import (
    ApplyVolumeRequest,
    CreateVolumeRequest,
    RemoveMemberRequest,
    SetMemberRoleRequest,
)
from blixard.schema.methods import METHODS

REQUESTS = sorted({method.request for method in METHODS}, key=lambda cls: cls.__name__)
SUFFIXES = (*legacy_json._EMPTY_REQUEST_SUFFIXES, *legacy_json._EMPTY_SPEC_SUFFIXES)
LOOKALIKE_MAPS = [msgspec.json.decode(b'{"a":"b"' + suffix) for suffix in SUFFIXES]
SPEC_SUFFIXES_OF_0_13 = (
    b',"security_groups":[]}',
    b',"pool":""}',
    b',"streaming":false}',
    b',"disk_limit_mib_per_second":0,"disk_limit_iops":0,"network_limit_mbit_per_second":0}',
    b',"image_streaming":"inherit"}',
    b',"ha":"none","max_loss_seconds":0,"on_crash":"stop"}',
    b',"quiesce_replicas":"never","quiesce_backups":"auto"}',
    b',"protect":{"copies":0,"every_seconds":0}}',
    b',"os":"other","disk_bus":"virtio","nic_model":"virtio","clock":"utc","tpm":false,'
    b'"secure_boot":false,"hyperv":false,"drivers":""}',
    b',"placement":{"apart":[],"together":[],"prefer_apart":[],"prefer_together":[],'
    b'"node_labels":{}}}',
    b',"autostart":"previous","autostart_order":0,"autostart_delay_seconds":0}',
)


def variants(kind: inspect.Type, maps: list[dict[str, Any]]) -> Iterator[Any]:
    """Yield values of a type, each with one field set. Every map field takes each of `maps`."""
    match kind:
        case inspect.StructType():
            yield kind.cls()
            for field in kind.fields:
                for value in variants(field.type, maps):
                    yield kind.cls(**{field.name: value})
        case inspect.UnionType():
            for member in kind.types:
                yield from variants(member, maps)
        case inspect.VarTupleType():
            yield from ((item,) for item in variants(kind.item_type, maps))
        case inspect.DictType():
            entry_type = str if isinstance(kind.value_type, inspect.StrType) else int
            for entries in maps:
                yield {key: value for key, value in entries.items() if type(value) is entry_type}
        case inspect.EnumType():
            yield from kind.cls
        case inspect.StrType():
            yield 'é,"pool":""}'
        case inspect.IntType():
            yield 7
        case inspect.BoolType():
            yield True


def encoded_by_0_13(data: bytes) -> bytes:
    """The algorithm of version 0.13.0, which is correct unless a map resembles a suffix."""
    if set(msgspec.json.decode(data)) in ({"name", "data_lost"}, {"removed", "data_lost"}):
        return data
    for suffix in legacy_json._EMPTY_REQUEST_SUFFIXES:
        if data.endswith(suffix):
            data = data[: -len(suffix)] + b"}"
    for suffix in legacy_json._EMPTY_SPEC_SUFFIXES:
        data = data.replace(suffix, b"}")
    return data


def test_the_field_table_yields_the_released_suffixes() -> None:
    assert set(SPEC_SUFFIXES_OF_0_13) <= set(legacy_json._EMPTY_SPEC_SUFFIXES)


@pytest.mark.parametrize("cls", REQUESTS)
def test_no_map_loses_an_entry(cls: type[Value]) -> None:
    for request in variants(inspect.type_info(cls), LOOKALIKE_MAPS):
        sent = legacy_json.older_form(msgspec.json.encode(request))
        assert msgspec.json.decode(sent, type=cls) == request


@pytest.mark.parametrize("cls", REQUESTS)
def test_other_requests_keep_their_bytes(cls: type[Value]) -> None:
    for request in variants(inspect.type_info(cls), [{"z": "", "a": "b", "n": 1}]):
        data = msgspec.json.encode(request, order="deterministic")
        released = data
        if cls in (SetMemberRoleRequest, RemoveMemberRequest):  # released without that field
            released = data.replace(b',"dry_run":false', b"")
        if cls in (ApplyVolumeRequest, CreateVolumeRequest):
            released = data.replace(b',"node":""', b"")
        released = released.replace(b'{"probed_node":""}', b"{}")
        assert legacy_json.older_form(data) == encoded_by_0_13(released)
