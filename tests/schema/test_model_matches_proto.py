"""The model's Structs match the protobuf schema, and values round-trip through the converter."""

from __future__ import annotations

import subprocess
import sys
import typing
from pathlib import Path

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec import UNSET, UnsetType

from blixard.model import (
    backup_coverage,
    cluster,
    device,
    forward,
    governing,
    image,
    operation,
    platform,
    requests,
    vm,
)
from blixard.model.audit import FieldChange
from blixard.model.balancing import SustainedLoad
from blixard.model.base import Value
from blixard.model.data_version import DataVersion
from blixard.model.drill import DrillSchedule
from blixard.model.errors import BlixardError, Code
from blixard.model.offsite import OffsiteResult, OffsiteRun
from blixard.model.pool import PoolNode
from blixard.model.requests import policies
from blixard.model.schedule import Retention, ScheduledVm
from blixard.model.security_group import SecurityRule
from blixard.model.standby import Standby
from blixard.model.verification import Verification
from blixard.schema import convert
from blixard.schema.descriptors import descriptor, file_set, message_class
from blixard.schema.methods import BY_KEY, METHODS, Kind

ROOT = Path(__file__).resolve().parents[2]
VALUES = sorted(
    {
        item
        for module in (
            backup_coverage,
            device,
            forward,
            *(cluster, governing, policies, image, operation, platform, requests, vm),
        )
        for item in vars(module).values()
        if isinstance(item, type)
        and issubclass(item, Value)
        and item is not Value
        and not item.__name__.endswith("Record")
    }
    # These are from modules with records.
    | {DataVersion, DrillSchedule, FieldChange, OffsiteResult, OffsiteRun}
    | {PoolNode, Retention, ScheduledVm, SecurityRule, Standby, SustainedLoad, Verification},
    key=lambda cls: cls.__name__,
)


def test_compiled_descriptors_are_up_to_date() -> None:
    done = subprocess.run(
        [sys.executable, ROOT / "scripts" / "compile-schema", "--check"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("cls", VALUES, ids=lambda cls: cls.__name__)
def test_struct_and_message_have_the_same_fields(cls: type[Value]) -> None:
    fields = {field.name for field in msgspec.structs.fields(cls)}
    assert fields == set(descriptor(cls.__name__).fields_by_name)


def test_every_message_has_a_struct() -> None:
    messages = {message.name for file in file_set().file for message in file.message_type}
    frames = {f"{m.name}Frame" for m in METHODS if m.kind is Kind.UPLOAD}
    assert messages == {cls.__name__ for cls in VALUES} | frames


def test_rpcs_match_the_method_table() -> None:
    declared = {}
    for file in file_set().file:
        for service in file.service:
            for rpc in service.method:
                declared[f"{service.name}/{rpc.name}"] = rpc
    assert declared.keys() == BY_KEY.keys()
    for key, method in BY_KEY.items():
        rpc = declared[key]
        frame = f"{method.name}Frame" if method.kind is Kind.UPLOAD else method.request.__name__
        assert rpc.input_type == f".blixard.v1.{frame}"
        assert rpc.output_type == f".blixard.v1.{method.reply.__name__}"
        both = method.kind is Kind.BIDIRECTIONAL
        assert rpc.server_streaming == (method.kind is Kind.SERVER_STREAM or both)
        assert rpc.client_streaming == (method.kind is Kind.UPLOAD or both)


_INTEGERS = {"uint32": (0, 2**32 - 1), "uint64": (0, 2**63 - 1), "int64": (-(2**63), 2**63 - 1)}


def _values(cls: type[Value]) -> st.SearchStrategy[Value]:
    hints = typing.get_type_hints(cls)
    proto_fields = descriptor(cls.__name__).fields_by_name
    return st.builds(
        cls, **{name: _strategy_for(hint, proto_fields[name].type) for name, hint in hints.items()}
    )


def _strategy_for(hint: typing.Any, proto_type: int) -> st.SearchStrategy[typing.Any]:
    if hint == dict[str, int]:  # a map of sizes, which are unsigned
        return st.dictionaries(st.text(), st.integers(*_INTEGERS["uint32"]), max_size=3)
    if hint is int:
        low, high = _INTEGERS[{13: "uint32", 4: "uint64", 3: "int64"}[proto_type]]
        return st.integers(low, high)
    if hint is float:
        return st.floats(allow_nan=False)
    if typing.get_origin(hint) is tuple:
        return st.lists(_strategy_for(hint.__args__[0], proto_type), max_size=3).map(tuple)
    if isinstance(hint, type) and issubclass(hint, Value):
        return _values(hint)
    if hint == str | UnsetType:
        return st.just(UNSET) | st.text(min_size=1)
    arms = typing.get_args(hint)
    if UnsetType in arms:
        return _strategy_for(arms[0], proto_type).map(lambda items: items or UNSET)
    if type(None) in arms:
        (arm,) = (a for a in arms if a is not type(None))
        return st.none() | _strategy_for(arm, proto_type)
    return st.from_type(hint)


@pytest.mark.parametrize("cls", VALUES, ids=lambda cls: cls.__name__)
def test_round_trip(cls: type[Value], pytestconfig: pytest.Config) -> None:
    examples = 25 if pytestconfig.getoption("--long") else 8

    @settings(max_examples=examples, deadline=None, suppress_health_check=list(HealthCheck))
    @given(value=_values(cls))
    def check(value: Value) -> None:
        assert convert.decode(cls, convert.encode(value)) == value

    check()


def test_unknown_enum_number_is_refused_by_name() -> None:
    message = message_class("CreateVmRequest")(power=77)
    with pytest.raises(BlixardError, match=r"Power number 77; known: 1 .running.") as caught:
        convert.from_message(requests.CreateVmRequest, message)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "power")


def test_garbage_is_refused() -> None:
    with pytest.raises(BlixardError, match=r"not a blixard\.v1\.VmSpec message"):
        convert.decode(vm.VmSpec, b"\xff\xff\xff")
