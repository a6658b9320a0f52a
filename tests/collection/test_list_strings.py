"""Strings for list options and list variables, as ad hoc calls, -e and INI inventories give them.

The tests walk all argument specifications, so they cover a new option or variable.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any

import jinja2
import pytest
import yaml
from ansible.errors import AnsibleFilterError
from jinja2 import nodes

from ansible_collections.blixard.core.plugins.filter.as_list import as_list
from ansible_collections.blixard.core.plugins.module_utils import _argspec
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Options
from ansible_collections.blixard.core.plugins.plugin_utils._list_options import with_lists
from ansible_collections.blixard.core.plugins.plugin_utils._normalization import normalize_options
from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, reply
from ansible_collections.blixard.core.tests.unit.values import applied, vm
from tests.collection.action_plugins import run_task
from tests.collection.conftest import ROOT, Play

COLLECTION = ROOT / "ansible_collections/blixard/core"
CONDITIONS = ("when", "that", "until", "changed_when", "failed_when")
Spec = Mapping[str, Any]


def list_options(spec: Spec, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Spec]]:
    for name, option in spec.items():
        if option.get("type") == "list":
            yield (*path, name), option
        yield from list_options(option.get("options", {}), (*path, name))


def module_lists() -> Iterator[tuple[Spec, tuple[str, ...], Spec]]:
    for module in vars(_argspec).values():
        if isinstance(module, dict) and (spec := module.get("argument_spec")):
            yield from ((spec, path, option) for path, option in list_options(spec))


def read(spec: Spec, path: tuple[str, ...], text: str) -> Any:
    """Return what the module gets for the option at `path`."""

    def nest(options: Spec, names: tuple[str, ...]) -> dict[str, Any]:
        if len(names) == 1:
            return {names[0]: text}
        inner = nest(options[names[0]]["options"], names[1:])
        return {names[0]: [inner] if options[names[0]]["type"] == "list" else inner}

    value: Any = normalize_options(spec, with_lists(spec, nest(spec, path)))[0]
    for name in path:
        value = (value[0] if isinstance(value, list) else value)[name]
    return value


def test_every_list_option_reads_a_string_as_its_author_meant() -> None:
    seen = set()
    for spec, path, option in module_lists():
        seen.add(path[-1])
        if option["elements"] != "dict":
            assert read(spec, path, '["a1", "b1"]') == ["a1", "b1"], path
            assert read(spec, path, "[a1, 007]") == ["a1", "007"], path
            assert read(spec, path, "a1") == ["a1"], path
            if path[-1] != "ssh_keys":  # The options of a key contain commas.
                assert read(spec, path, "a1,b1") == ["a1", "b1"], path
            continue
        first, second = "key", "other"
        item = {first: "1", second: "2"}
        for text in (f"{first}=1,{second}=2", f"{first}=1 {second}=2", json.dumps(item)):
            assert read(spec, path, text) == [item], path
        assert read(spec, path, f"{first}=1 {second}=2,{first}=3") == [item, {first: "3"}], path
        assert read(spec, path, json.dumps([item, item])) == [item, item], path
        for text in (f"{first}=1,{second}=2,{first}=3", f"{first}=1,2", f"[{first}=1", "1"):
            with pytest.raises(ApiError, match=r"as JSON: \w+='\[\{"):
                read(spec, path, text)
    assert {"ingress", "remove_egress", "forwards", "disks", "vms", "argv", "gateways"} <= seen


def test_notation_of_the_cli_gives_one_interface(api: ApiServer) -> None:
    api.script("VmService/ApplyVm", reply(applied(False, vm())))
    nics = "network=lan,mac=52:54:00:00:00:01"
    result = run_task("vm", name="web1", nics=nics, wait=False, endpoint=api.endpoint)
    assert not result.get("failed"), result
    (nic,) = api.of("VmService/ApplyVm")[0]["spec"]["nics"]
    assert (nic["network"], nic["mac"]) == ("lan", "52:54:00:00:00:01")


def test_rules_in_strings_get_the_checks_of_other_rules() -> None:
    result = run_task("security_group", name="office", ingress=["description=ssh"])
    assert "an empty rule would allow everything" in result["msg"]


def test_refusal_does_not_show_a_secret() -> None:
    result = run_task("vms", vms="name=a,password=hush,hush")
    assert result["failed"]
    assert "hush" not in str(result)


@pytest.mark.parametrize(
    ("value", "kind", "items"),
    [
        ("db-test", "str", ["db-test"]),
        ("a, b,\nc\r\n", "str", ["a", "b", "c"]),
        ("['a', 'b']", "str", ["a", "b"]),
        ("[fd00::1]:443,[fd00::2]", "str", ["[fd00::1]:443", "[fd00::2]"]),
        ("", "str", []),
        (None, "str", []),
        (["a,b"], "str", ["a,b"]),
        (7001, "int", [7001]),
        ("7001, 22", "int", [7001, 22]),
        ("name=lan,bridge=br0", "dict", [{"name": "lan", "bridge": "br0"}]),
        ("sh -c 'a | b, c'", "command", ["sh", "-c", "a | b, c"]),
        ("echo,two words", "command", ["echo", "two words"]),
        (r"C:\Program Files\a.exe,/x", "command", [r"C:\Program Files\a.exe", "/x"]),
    ],
)
def test_filter(value: Any, kind: str, items: list[Any]) -> None:
    assert as_list(value, kind) == items


@pytest.mark.parametrize(
    ("text", "kind"), [(",", "str"), ("[a", "str"), ("ssh", "int"), ("ls | wc", "command")]
)
def test_filter_refuses(text: str, kind: str) -> None:
    with pytest.raises(AnsibleFilterError, match="Write a list"):
        as_list(text, kind)


def templates(value: Any, key: str = "") -> Iterator[str]:
    if isinstance(value, dict):
        for name, item in value.items():
            yield from templates(item, name)
    elif isinstance(value, list):
        for item in value:
            yield from templates(item, key)
    elif isinstance(value, str):
        yield "{{ " + value + " }}" if key in CONDITIONS else value


def reads(node: nodes.Node, kind: str | None = None) -> Iterator[tuple[str, str | None]]:
    """Yield each variable in a template with the kind that as_list reads it as, or with None."""
    if isinstance(node, nodes.Name | nodes.Getattr):
        yield node.name if isinstance(node, nodes.Name) else node.attr, kind
    for child in node.iter_child_nodes():
        if not isinstance(node, nodes.Filter) or child is not node.node:
            yield from reads(child)
        elif node.name == "blixard.core.as_list":
            yield from reads(child, node.args[0].as_const() if node.args else "str")
        else:
            yield from reads(child, kind if node.name == "default" else None)


def test_every_list_variable_of_a_role_is_read_through_the_filter() -> None:
    loader = yaml.CSafeLoader
    kinds = {
        name: "command" if name.endswith("_command") else option["elements"]
        for file in COLLECTION.glob("roles/*/meta/argument_specs.yml")
        for entry in yaml.load(file.read_text(), loader)["argument_specs"].values()
        for name, option in entry.get("options", {}).items()
        if option.get("type") == "list"
    }
    wrong, seen = [], set()
    for file in (*COLLECTION.glob("roles/*/*/**/*"), *COLLECTION.glob("playbooks/**/*")):
        if file.suffix not in {".yml", ".j2"} or file.parent.name == "meta":
            continue
        text = file.read_text()
        for template in templates(yaml.load(text, loader) if file.suffix == ".yml" else text):
            if "{" not in template or not any(name in template for name in kinds):
                continue
            for name, kind in reads(jinja2.Environment(autoescape=True).parse(template)):
                seen.add(name)
                if kinds.get(name, kind) != kind:
                    wrong.append(f"{file}: write {name} | blixard.core.as_list({kinds[name]!r})")
    assert wrong == []
    # The role rolling_migration applies the filter in Python.
    assert kinds.keys() <= seen | {f"blixard_{option.name}" for option in fields(Options)}


def test_expressions_of_the_roles_read_strings(play: Play, tmp_path: Path) -> None:
    roles = [COLLECTION / "roles" / role for role in ("node", "recover_site")]
    checks = [
        "blixard_recover_pool_options == ['--lost-pool=nas']",
        "blixard_relay_host_urls == ['https://relay.lan:443']",
    ]
    variables = {"blixard_recover_lost_pools": "nas", "blixard_relay_hosts": "{{ groups.all[0] }}"}
    tasks = [
        {"ansible.builtin.set_fact": variables | {"blixard_relay_names": "relay.lan, other.lan"}},
        {"ansible.builtin.assert": {"that": checks}},
    ]
    files = [str(role / "vars/main.yml") for role in roles]
    book = [{"hosts": "all", "gather_facts": False, "vars_files": files, "tasks": tasks}]
    (tmp_path / "book.yml").write_text(json.dumps(book))
    done = play(tmp_path / "book.yml")
    assert done.returncode == 0, done.stdout + done.stderr
