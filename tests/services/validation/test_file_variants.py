"""Variants in how files are saved give the same result, or an error with the position."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import typer
import yaml
from msgspec.structs import replace

from blixard.cli.base.values import text_file
from blixard.config.loader import ConfigError, load
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import policies as g
from blixard.model.vm import NicSpec, VmSpec
from blixard.security import cedar
from blixard.transport.http.codec import decode_request
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.file_variants import ParserMessage, misparsed_variants
from tests.support.security.policy_validator import validate_in_process

SETTINGS = """\
[node]
name = "n1"
labels = {site = "Zürich"}

[transport.http]
bind_address = "10.0.0.1:8001"
max_body_size = "8 MiB"

[images]
import_dirs = ["/srv/images", "/srv/Bilder für alle"]

[networks.lan]
bridge = "br0"
"""
USER_DATA = """\
#cloud-config
hostname: "web1"
users:
  - name: anna
    gecos: Anna Müller
    shell: "/bin/bash"
packages: [nginx, "curl"]
write_files:
  - path: /etc/motd
    permissions: "0644"
runcmd:
  - [systemctl, enable, "--now", nginx]
"""
NETWORK_CONFIG = """\
version: 2
ethernets:
  lan:
    match:
      macaddress: "52:54:00:12:34:56"
    addresses:
      - "192.168.147.40/24"
    nameservers:
      search: [büro.example]
"""
POLICY = """\
// Für Acme
forbid (principal, action == Action::"VmService/DeleteVm", resource)
when {
  resource.tenant == "acme"
};
"""
BODY = """\
{
  "spec": {
    "name": "web1",
    "description": "Büro",
    "memory_mib": 2048
  },
  "tenant": "acme"
}
"""


@pytest.fixture
def read_as_cli(tmp_path: Path) -> Callable[[bytes], str]:
    """Return a function that gives the text which the CLI sends for a file's bytes."""

    def read(data: bytes) -> str:
        (tmp_path / "file").write_bytes(data)
        try:
            return text_file(str(tmp_path / "file"))
        except typer.BadParameter as error:
            raise ParserMessage(error.message) from None

    return read


async def test_settings_file_variants_are_parsed_or_diagnosed(tmp_path: Path) -> None:
    async def read(data: bytes) -> object:
        (tmp_path / "blixard.toml").write_bytes(data)
        try:
            return load(tmp_path / "blixard.toml", {}, {}).settings
        except ConfigError as error:
            raise ParserMessage(str(error)) from None

    fields = r".*\.toml: [\w.]+: "
    assert await misparsed_variants(SETTINGS, read, comment="#", fields=fields) == []


@pytest.mark.parametrize(
    ("field", "text"),
    [("user_data", USER_DATA), ("network_config", NETWORK_CONFIG)],
    ids=["user_data", "network_config"],
)
async def test_cloud_init_file_variants_are_parsed_or_diagnosed(
    node: InProcessNode, read_as_cli: Callable[[bytes], str], field: str, text: str
) -> None:
    async def read(data: bytes) -> object:
        sent = read_as_cli(data)
        reply = await node.apply("web1", image="tiny", dry_run=True, **{field: sent})
        if reply.warnings:
            raise ParserMessage("\n".join(reply.warnings))
        return sent.lstrip().startswith("#cloud-config"), yaml.safe_load(sent)

    assert await misparsed_variants(text, read, comment="#") == []


async def test_policy_file_variants_are_parsed_or_diagnosed(
    node: InProcessNode, read_as_cli: Callable[[bytes], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.security.cedar_check._run", validate_in_process)

    async def read(data: bytes) -> object:
        sent = read_as_cli(data)
        try:
            reply = await node.call("PolicyService/CheckPolicy", g.CheckPolicyRequest(text=sent))
        except BlixardError as error:
            raise ParserMessage(error.message) from None
        if reply.warnings:
            raise ParserMessage("\n".join(reply.warnings))
        return cedar._parse(sent)

    assert await misparsed_variants(POLICY, read, comment="//") == []


async def test_json_body_variants_are_parsed_or_diagnosed() -> None:
    async def read(data: bytes) -> object:
        try:
            return decode_request(r.CreateVmRequest, data)
        except BlixardError as error:
            raise ParserMessage(str(error)) from None

    assert await misparsed_variants(BODY, read, fields=r"\S+: unknown field") == []


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32", "utf-32-be"])
def test_other_unicode_encodings_are_rejected_with_the_remedy(
    read_as_cli: Callable[[bytes], str], encoding: str
) -> None:
    with pytest.raises(ParserMessage, match="line 1: not UTF-8 text: save it as UTF-8"):
        read_as_cli("#cloud-config\n".encode(encoding))


def test_typographic_quotes_are_named_in_errors(tmp_path: Path) -> None:
    (tmp_path / "a.toml").write_text("[node]\nname = \u201cn1\u201d\n", encoding="utf-8")
    with pytest.raises(ConfigError, match=r"a\.toml:2:8: .*typographic quote"):
        load(tmp_path / "a.toml", {}, {})
    with pytest.raises(BlixardError, match="line 3, column 11: this is a typographic quote"):
        decode_request(r.CreateVmRequest, '\n{"spec":\n {"name": \u201cü\u201d}}'.encode())
    with pytest.raises(BlixardError, match="line 4, column 22: this is a typographic quote"):
        cedar.check(POLICY.replace('"acme"', "\u201cacme\u201d"), {})


async def test_byte_order_mark_in_a_request_reaches_neither_guest_nor_state(
    node: InProcessNode,
) -> None:
    texts = {"user_data": USER_DATA, "network_config": NETWORK_CONFIG}
    marked = {name: f"\ufeff{text}" for name, text in texts.items()}
    assert (await node.apply("web1", image="tiny", **marked)).warnings == ()
    assert not (await node.apply("web1", **texts)).changed
    policy = g.SetPolicyRequest(name="acme", text=f"\ufeff{POLICY}")
    assert (await node.call("PolicyService/SetPolicy", policy)).policy.text == POLICY


async def test_mac_notations_are_normalized(node: InProcessNode) -> None:
    spec = VmSpec(name="web1", image="tiny", nics=(NicSpec(mac="52-54-00-AA-BB-CC"),))
    created = await node.call("VmService/CreateVm", r.CreateVmRequest(spec=spec))
    assert created.vm.spec.nics[0].mac == "52:54:00:aa:bb:cc"
    assert not (await node.apply("web1", nics=(NicSpec(mac="5254.00aa.bbcc"),))).changed
    other = replace(spec, name="web2", nics=(NicSpec(mac="525400AABBCC"),))
    with pytest.raises(BlixardError) as caught:
        await node.call("VmService/CreateVm", r.CreateVmRequest(spec=other))
    assert (caught.value.code, caught.value.field) == (Code.ALREADY_EXISTS, "spec.nics[0].mac")
    with pytest.raises(BlixardError, match="reserved"):
        await node.apply("web1", nics=(NicSpec(mac="FE-54-00-AA-BB-CC"),))


@pytest.mark.parametrize(
    ("right", "wrong", "expected_text"),
    [
        ("version: 2", 'version: "2"', "line 1: the version must not be quoted"),
        ('"52:54:00:12:34:56"', "52:54:00:12:34:56", "line 5: cloud-init expects a MAC address"),
        (
            "    nameservers:",
            "    addresses: []\n    nameservers:",
            "line 8: addresses is a duplicate",
        ),
        ("52:54:00:12:34:56", "52-54-00-AB-34-56", '"52:54:00:ab:34:56"'),
    ],
)
async def test_yaml_that_cloud_init_would_misread_gives_a_warning(
    node: InProcessNode, right: str, wrong: str, expected_text: str
) -> None:
    text = NETWORK_CONFIG.replace(right, wrong)
    (warning,) = (await node.apply(image="tiny", dry_run=True, network_config=text)).warnings
    assert expected_text in warning
