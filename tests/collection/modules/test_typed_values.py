"""Values as people type them give the same result in a module and in the command."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils._normalization import normalize_options
from ansible_collections.blixard.core.plugins.plugin_utils._string_coercion import coerce_strings
from blixard.cli.main import main
from blixard.model.security_group import SecurityRule
from tests.collection.modules.conftest import SMALL, SPECS, Task
from tests.support.programs.daemon import DaemonProcess

Command = Callable[..., int]
WEB = ["protocol=tcp,ports=80", "protocol=tcp,ports=443"]
RULES: list[tuple[dict[str, Any], list[str] | None]] = [
    ({"protocol": " TCP", "ports": " 80 "}, WEB[:1]),
    ({"protocol": "All"}, ["protocol=any"]),
    ({"ports": "80,443"}, WEB),
    ({"ports": [80, 443]}, WEB),
    ({"protocol": 6, "ports": ["http", "HTTPS"]}, WEB),
    ({"protocol": 112, "group": "lb "}, ["protocol=vrrp,group=lb"]),
    ({"ports": "80, 443", "address": "::1 "}, [f"{rule},address=::1/128" for rule in WEB]),
    ({"ports": "8000:8099"}, ["protocol=tcp,ports=8000-8099"]),
    ({"ports": "0-65535"}, ["protocol=tcp"]),
    ({"protocol": "icmp", "ports": -1}, ["protocol=icmp"]),
    ({"label": {"role": "web"}}, ["protocol=tcp,label=role=web"]),
    ({"label": "role = web "}, ["protocol=tcp,label=role=web"]),
    *(({"ports": ports}, None) for ports in (" ", ",", "80,", "80 443", "80,-1", 0, (), [None])),
    ({"ports": list(range(1, 102))}, None),
    ({"address": " "}, None),
    ({"label": " "}, None),
]
"""A rule's fields, with TCP as the default, and the stored rules or None for a refusal."""


def prepared(module: str, **arguments: Any) -> dict[str, Any]:
    """Return a task's arguments as the action plugin passes them on."""
    spec = SPECS[module.upper()]["argument_spec"]
    texts, warnings = coerce_strings(spec, arguments)
    assert not warnings
    return normalize_options(spec, texts)[0]


def as_flag(value: object) -> str:
    if isinstance(value, dict):
        return ",".join(f"{key}={as_flag(item)}" for key, item in value.items())
    return ",".join(map(str, value)) if isinstance(value, list | tuple) else str(value)


@pytest.fixture
def blixard(daemon: DaemonProcess) -> Command:
    return lambda *words: main(["--endpoint", daemon.endpoint, *words])


@pytest.mark.parametrize(("fields", "expected"), RULES)
def test_rules(
    task: Task, blixard: Command, fields: dict[str, Any], expected: list[str] | None
) -> None:
    rule, is_refused = {"protocol": "tcp", **fields}, expected is None
    status = blixard("security-group", "create", "typed ", "--ingress", as_flag(rule))
    arguments = prepared("security_group", name=" typed", ingress=[rule])
    result = task("security_group", fails=is_refused, **arguments)
    task("security_group", name="typed", state="absent")
    assert bool(status) == is_refused
    if not is_refused:
        stored = [SecurityRule(**rule).text for rule in result["group"]["spec"]["ingress"]]
        assert (stored, result["changed"]) == (expected, False)


def test_port_lists_count_towards_the_limit_of_rules(task: Task) -> None:
    rules = [{"protocol": name, "ports": as_flag(list(range(1, 52)))} for name in ("tcp", "udp")]
    assert "too many rules" in task("security_group", name="a", ingress=rules, fails=True)["msg"]


@pytest.mark.parametrize("label", [{}, {"a": "b", "c": "d"}, {"role": None}])
def test_a_label_mapping_has_exactly_one_value(label: dict[str, Any]) -> None:
    with pytest.raises(ApiError, match=r"ingress\[0\].label"):
        prepared("security_group", ingress=[{"label": label}])


def test_names_and_labels_of_a_vm(task: Task, blixard: Command) -> None:
    for name in ("front", "back"):
        task("security_group", name=name)
    task("vm", name="web01", nics=[{"network": "nat"}], **SMALL)
    flags = ("--label", "env = prod ", "--label", "pool=", "--security-group", "back, front")
    assert blixard("vm", "update", "web01 ", *flags) == 0
    labels = {"env ": " prod ", "pool": ""}
    result = task(
        "vm", **prepared("vm", name="web01 ", labels=labels, security_groups="back, front")
    )
    assert not result["changed"]
    assert result["vm"]["spec"]["labels"] == {"env": "prod", "pool": ""}
    assert result["vm"]["spec"]["security_groups"] == ["back", "front"]
    for blank in (" ", ","):
        assert blixard("vm", "update", "web01", "--security-group", blank) != 0
        task("vm", fails=True, **prepared("vm", name="web01", security_groups=blank))
    task("vm", name="web01", state="absent")
    for name in ("front", "back"):
        task("security_group", name=name, state="absent")


def test_trunks_and_pool_paths(task: Task, tmp_path: Path) -> None:
    for trunk in ("30, 10,11,12", [30, "10-12"]):
        arguments = prepared("network", name="typed", bridge="br0 ", trunk=trunk)
        assert task("network", check=True, **arguments)["network"]["spec"]["trunk"] == "10-12,30"
    for ending in ("/", " ", "/ "):
        planned = task("pool", check=True, name="typed", path=f"{tmp_path}{ending}")
        assert planned["pool"]["spec"]["path"] == str(tmp_path)


def all_options(spec: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, option in spec.items():
        yield name, option
        yield from all_options(option.get("options", {}))


@pytest.mark.parametrize("module", SPECS)
def test_every_module_normalizes_names_and_choices_but_no_free_text(module: str) -> None:
    for name, option in all_options(SPECS[module]["argument_spec"]):
        cases = {f" {choice.upper()} ": choice for choice in option.get("choices", ())}
        if name in {"name", "tenant", "node"}:
            cases = {" a ": "a", " ": " "}
        if option.get("no_log") or name in {"description", "shell", "stdin", "dest", "src"}:
            cases = {" A ": " A "}
        for typed, expected in cases.items():
            assert normalize_options({name: option}, {name: typed})[0] == {name: expected}


def test_an_unquoted_serial_number_causes_a_warning() -> None:
    spec = SPECS["DEVICE_CLASS"]["argument_spec"]
    (warning,) = coerce_strings(spec, {"serials": ["0012345", 0o012345]})[1]
    assert warning.startswith("serials[1]: ") and "'5349'" in warning
