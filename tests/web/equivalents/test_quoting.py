"""The equivalents keep text as it is, hide secrets, and refuse what they cannot express."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import urlsplit

import pytest
import yaml
from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar, trust_as_template
from playwright.sync_api import Browser, Error

from blixard.model.vm import VmSpec
from tests.support.programs.daemon import ROOT

pytestmark = pytest.mark.slow

Equivalents = Callable[..., dict[str, str]]

TEXTS = (
    *("plain", "two words", "", " padded ", "trailing:", "a: b", "a #b", "- item", "-x", "=cmd"),
    *("yes", "No", "ON", "null", "~", "y", "007", "1.10", "1e3", "0x1f", "14:30", "2026-12-27"),
    *(
        "1_000",
        ".inf",
        "<<",
        "=",
        "*star",
        "&anchor",
        "!tag",
        "%x",
        "@at",
        "[1]",
        "{a: 1}",
        "|",
        ">",
    ),
    *("{{ 7 * 7 }}", "{% if x %}", "{# note #}", "#jinja2:trim_blocks:False\nx", "{{ a }}\nb\n"),
    *("it's", '"quoted"', "back\\slash", "$HOME `id` $(id)", "a;b&c|d>e", "*?[x]", "!!", "~root"),
    *("line\nbreak", "line\nbreak\n", "blank\n\nline\n\n", " indented\nblock", "space \nend"),
    *("a\n  b\n# c\n---\n", "tab\there", "cr\r\nlf", "\x1b[31m'!\\", "\x7f\x85\u2028\ufeff", "ü😀"),
)


@pytest.fixture(scope="module")
def equivalents(browser: Browser) -> Iterator[Equivalents]:
    """Calls the JavaScript function with (method, request) pairs. The page needs no node."""
    page = browser.new_page()
    web = ROOT / "blixard/web"
    page.route(
        "**/*.js", lambda route: route.fulfill(path=f"{web}{urlsplit(route.request.url).path}")
    )
    page.route("http://localhost/", lambda route: route.fulfill(content_type="text/html", body=""))
    page.goto("http://localhost/")

    def call(*calls: tuple[str, dict[str, Any]]) -> Any:
        items = [{"method": method, "request": request} for method, request in calls]
        script = (
            "async (json) => (await import('/equivalents/index.js')).equivalents(JSON.parse(json))"
        )
        return page.evaluate(script, json.dumps(items))

    yield call
    page.close()


def as_ansible_reads(text: str) -> Any:
    """Parse and template the first task, as ansible-playbook does."""
    loader = DataLoader()
    return Templar(loader).template(loader.load(trust_as_template(text)))[0]


def arguments(command: str) -> list[str]:
    """Return the arguments that bash passes to ``blixard``."""
    script = f"blixard() {{ printf '%s\\0' \"$@\"; }}\n{command}"
    done = subprocess.run(["bash", "-c", script], capture_output=True, check=True)
    return done.stdout.decode().split("\0")[:-1]


def update(name: str, **fields: Any) -> tuple[str, dict[str, Any]]:
    return "VmService/ApplyVm", {"spec": {"name": name, **fields}, "update_mask": list(fields)}


def test_text_survives_yaml_jinja_and_the_shell(equivalents: Equivalents) -> None:
    for text in TEXTS:
        shown = equivalents(update("web1", description=text, labels={text: text}))
        options = as_ansible_reads(shown["ansible"])["blixard.core.blixard_vm"]
        assert options == {"name": "web1", "description": text, "labels": {text: text}}, shown
        words = arguments(shown["cli"])
        for flag, value in (("--description", text), ("--label", f"{text}={text}")):
            assert f"{flag}={value}" in words or words[words.index(flag) + 1] == value, shown
        assert all(char.isprintable() or char in "\n\u2028\ufeff" for char in shown["cli"])


def test_bulk_action_becomes_one_loop_and_one_command(equivalents: Equivalents) -> None:
    shown = equivalents(*(("VmService/StopVm", {"name": name, "force": True}) for name in "ab"))
    (task,) = yaml.safe_load(shown["ansible"])
    assert task["loop"] == ["a", "b"]
    assert task["blixard.core.blixard_vm"] == {
        "name": "{{ item }}",
        "state": "stopped",
        "force": True,
    }
    assert shown["cli"] == "blixard vm stop a b --force"


def test_secrets_are_not_shown(equivalents: Equivalents) -> None:
    image = {"name": "debian", "version": "13", "url": "https://me:hunter2@example.org/d?s=hunter2"}
    login = {"username": "me", "password": "hunter2", "headers": {"Authorization": "hunter2"}}
    shown = equivalents(
        update("web1", user_data="password: hunter2"),
        ("VmImageService/FetchVmImage", image | login),
        ("TokenService/CreateToken", {"name": "ci", "role": "viewer", "secret_sha256": "hunter2"}),
    )
    assert "user-data.yaml" in shown["ansible"]
    assert "hunter2" not in str(shown)


def test_every_field_of_a_vm_is_mapped(equivalents: Equivalents) -> None:
    request = {"spec": {"name": "web1"}, "update_mask": VmSpec.__struct_fields__}
    options = as_ansible_reads(equivalents(("VmService/ApplyVm", request))["ansible"])
    assert len(options["blixard.core.blixard_vm"]) == len(VmSpec.__struct_fields__) + 1  # and state


@pytest.mark.parametrize(
    "call",
    [
        ("VmService/ResetVm", {"name": "web1"}),
        ("VmService/StartVm", {"name": "web1", "later_option": True}),
        update("web1", later_field=1),
    ],
)
def test_call_without_an_equivalent_is_an_error(
    equivalents: Equivalents, call: tuple[str, dict[str, Any]]
) -> None:
    with pytest.raises(Error, match="has no Ansible or CLI equivalent"):
        equivalents(call)
