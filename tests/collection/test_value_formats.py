"""Value formats: one table of cases for the CLI, the collection and the settings."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest
import typer
from ansible.errors import AnsibleError
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.parsing.dataloader import DataLoader

from ansible_collections.blixard.core.plugins.module_utils import _argspec, _http, _text, _vm
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils._documents import untagged
from ansible_collections.blixard.core.plugins.plugin_utils._normalization import (
    DURATIONS,
    normalize_options,
)
from ansible_collections.blixard.core.plugins.plugin_utils._string_coercion import coerce_strings
from blixard.cli.base import pairs, values
from blixard.cli.base.trimming import trim_arguments
from blixard.cli.vm import network
from blixard.client.address import parse
from blixard.config.keys import KEYS
from blixard.config.loader import ConfigError, load
from blixard.config.time_zones import zone_name
from blixard.model.errors import BlixardError
from blixard.model.requests import CreateVmRequest
from blixard.model.security_group import SecurityRule
from blixard.model.syntax import times_of_day, validate
from blixard.model.syntax.parse import SpellingError
from blixard.model.syntax.vlans import parse_vlans
from blixard.model.vm import NicSpec, VmSpec
from blixard.services.validation.normalize import normalize_request as by_daemon
from blixard.services.validation.security_groups import normalize_rules
from tests.support.file_variants import ParserMessage, misparsed_variants

Reader = Callable[[str], object]
REFUSALS = (typer.BadParameter, ApiError, BlixardError, SpellingError)
PAGE = Path(__file__).parents[2] / "docs/reference/values.md"


class Rejected(str):
    """Marks an input as rejected. The string is part of the expected error message."""

    __slots__ = ()


SIZES = {
    **dict.fromkeys(("2G", "2 GiB", "2Gi", "2g", "2gib", "2048", "2048M", " 2\u00a0G "), 2048),
    **dict.fromkeys(("512M", "512Mi", "0.5G", ".5G", "524288k", "536870912 bytes"), 512),
    "1.5GiB": 1536,
    "1T": 1 << 20,
    "0.0009765625GiB": 1,
    "2GB": Rejected("powers of 1000 or of 1024): write GiB, as in 2GiB"),
    "1,5G": Rejected("a thousands separator or a decimal mark"),
    "1,024": Rejected("a thousands separator or a decimal mark"),
    "0.3G": Rejected("not a whole number of MiB"),
    "2 gigs": Rejected("'gigs' is not a unit"),
    "\u201c2G\u201d": Rejected("is not a size"),
    "2G 512M": Rejected("is not a size"),
}
TIMES = {
    **dict.fromkeys(("1h 30m", "1h30m", "1.5h", "90 min", "1 hour 30 minutes", "5400"), 5400),
    **dict.fromkeys(("90 s", "90s", "90", "1m 30s", "1M30S", "90000ms"), 90),
    "1 day": 86400,
    "1:30": Rejected("is ambiguous: write 1h30m or 1m30s"),
    "1,5h": Rejected("a thousands separator or a decimal mark"),
    "1 month": Rejected("use days"),
    "1h 30": Rejected("is not a duration"),
    "1.5s": Rejected("not a whole number of seconds"),
    "5 parsecs": Rejected("'parsecs' is not a unit of time"),
}
RATES = {"100": 100, "100M": 100, "100 MiB/s": 100, "1G/s": 1024, "100Mb/s": Rejected("write MiB")}
NETWORK_RATES = {
    **dict.fromkeys(("100", "100mbit", "100 Mbit/s", "0.1gbit", "100000kbit"), 100),
    "2.5Gbit": 2500,
    "0": 0,
    "100Mbps": Rejected("is ambiguous (bits or bytes): write 100mbit for bits"),
    "1G": Rejected("write 1gbit for bits"),
    "100MiB": Rejected("'MiB' is not a unit of a network rate: use mbit or gbit"),
    "512kbit": Rejected("not a whole number of Mbit/s"),
    "2,5gbit": Rejected("a thousands separator or a decimal mark"),
    "-1": Rejected("is not a network rate"),
}
MACS = dict.fromkeys(
    ("52:54:00:AA:BB:CC", "52-54-00-aa-bb-cc", "5254.00aa.bbcc", "525400AABBCC"),
    "52:54:00:aa:bb:cc",
)
ENDPOINTS = {
    "HTTPS://Node1": "https://node1:8001",
    "unix:/run/a.sock": "unix:///run/a.sock",
    "UNIX:///run/A.sock": "unix:///run/A.sock",
    "SSH://anna@fd00::1": "ssh://anna@[fd00::1]",
    "https://fd00::1": "https://[fd00::1]:8001",
    "https://[fd00::1]:8443/": "https://[fd00::1]:8443",
    "https://fd00::1:18443": "https://[fd00::1]:18443",
    "https://fd00:0:0:0:0:0:0:1:8443": "https://[fd00:0:0:0:0:0:0:1]:8443",
    "https://fe80::1%eth0:8443": "https://[fe80::1%eth0]:8443",
    "https://fd00::1:8443": Rejected("write [fd00::1]:8443 or [fd00::1:8443]"),
}
ADDRESSES = {
    "[fd00::1]:7002": "[fd00::1]:7002",
    "fd00::1:17002": "[fd00::1]:17002",
    "fd00::1:7002": Rejected("write [fd00::1]:7002 or [fd00::1:7002]"),
}
PAIRS = dict.fromkeys(("a=b,c=d", "a=b, c=d"), {"a": "b", "c": "d"})  # noqa: RUF024 - only read


def setting(name: str) -> Reader:
    def read(text: str) -> object:
        found: Any = load(None, {}, {name: text}, host_name=lambda: "n1").settings
        for part in KEYS[name].path:
            found = getattr(found, part)
        return found

    return read


def task(args: Mapping[str, object]) -> tuple[dict[str, Any], list[str]]:
    """Return the validated blixard_vm options and the warnings for a task's arguments."""
    spec = _argspec.VM["argument_spec"]
    texts, warnings = coerce_strings(spec, {"name": "web1", **args})
    typed, more = normalize_options(spec, texts)
    checked = ArgumentSpecValidator(**_argspec.VM).validate(typed)
    if checked.error_messages:
        raise ApiError("invalid_argument", "; ".join(checked.error_messages))
    return checked.validated_parameters, warnings + more


def build_request(**args: object) -> dict[str, Any]:
    request: dict[str, Any] = _vm._request(task(args)[0], check_mode=False)
    return request


def mac_of_api(text: str) -> str:
    request: Any = by_daemon(CreateVmRequest(spec=VmSpec(nics=(NicSpec(mac=text),))))
    return str(request.spec.nics[0].mac)


def ports_of_api(text: str) -> tuple[str, ...]:
    rules = normalize_rules([SecurityRule(protocol="tcp", ports=text)], "")
    return tuple(rule.ports for rule in rules)


def labels_of_command(text: str) -> dict[str, str]:
    return values.mapping(pairs.merge_labels({"label": None, "labels": [text]})["label"], "")


TABLE: list[tuple[Mapping[str, object], dict[str, Reader]]] = [
    (
        SIZES,
        {
            "command": values.size_mib,
            "collection": lambda text: build_request(memory=text)["spec"]["memory_mib"],
            "settings": setting("audit.keep_mb"),
        },
    ),
    (
        TIMES,
        {
            "command": values.seconds,
            "collection": lambda text: build_request(stop_timeout=text)["stop_timeout_seconds"],
            "collection's ttl": lambda text: _text.seconds("ttl", text),
            "settings": setting("vm.stop_timeout_seconds"),
        },
    ),
    (
        RATES,
        {
            "command": values.mib_per_second,
            "collection": lambda text: _text.mib_per_second("limit", text),
            "settings": setting("migration.max_mib_per_second"),
        },
    ),
    (
        NETWORK_RATES,
        {
            "command": values.mbit_per_second,
            "collection": lambda text: build_request(network_rate_limit=text)["spec"][
                "network_limit_mbit_per_second"
            ],
        },
    ),
    (
        MACS,
        {
            "command": lambda text: network.parse_nic(f"network=nat, mac={text}").mac,
            "collection": lambda text: build_request(nics=[{"mac": text}])["spec"]["nics"][0][
                "mac"
            ],
            "API": mac_of_api,
        },
    ),
    (
        ENDPOINTS,
        {
            "client": lambda text: str(parse(text)),
            "collection": lambda text: _http.parse_endpoints([text])[0].text,
        },
    ),
    (
        ADDRESSES,
        {"command": values.host_and_port, "settings": setting("cluster.advertise_address")},
    ),
    (
        {
            **dict.fromkeys(("02:30", "2.30"), ("02:30",)),
            **dict.fromkeys(("2:30 pm", "14h30"), ("14:30",)),
            "noon": ("12:00",),
            "24:00": Rejected("write 00:00"),
        },
        {"API": lambda text: times_of_day.times([text])},
    ),
    (
        {
            "Sunday": ("sun",),
            "sat,sun": ("sat", "sun"),
            **dict.fromkeys(("mon-fri", "weekdays"), ("mon", "tue", "wed", "thu", "fri")),
            "daily": (),
            "1": Rejected("can start on Sunday or on Monday"),
        },
        {"API": lambda text: times_of_day.weekdays([text])},
    ),
    (
        {
            "Europe/Berlin": "Europe/Berlin",
            "US/Eastern": "America/New_York",
            "new york": "America/New_York",
            "UTC": "UTC",
            **dict.fromkeys(("CEST", "+02:00"), Rejected("Europe/Berlin")),
        },
        {"API": zone_name},
    ),
    (
        {
            "0": Rejected("is not one of"),
            "vrrp": "vrrp",
            "112": "vrrp",
            "TCP": "tcp",
            "any": "any",
            "all": "any",
        },
        {"API": lambda text: normalize_rules([SecurityRule(protocol=text)], "")[0].protocol},
    ),
    (
        {
            "80,443": ("80", "443"),
            "ssh,https": ("22", "443"),
            **dict.fromkeys(("8000-8099", "8000:8099"), ("8000-8099",)),
            **dict.fromkeys(("0-65535", "-1"), ("",)),
            **dict.fromkeys(("80 443", "80,"), Rejected("is not a port")),
        },
        {"API": ports_of_api},
    ),
    ({"10,20-22": {10, 20, 21, 22}, "30, 10": {10, 30}}, {"API": parse_vlans}),
    (
        {"web, db": ["web", "db"]},
        {
            "command": lambda text: trim_arguments({"security_group": [text]})["security_group"],
            "collection": lambda text: task({"security_groups": text})[0]["security_groups"],
        },
    ),
    (
        PAIRS,
        {
            "command": labels_of_command,
            "collection": lambda text: build_request(labels=text)["spec"]["labels"],
            "settings": setting("node.labels"),
        },
    ),
]


@pytest.mark.parametrize(
    ("text", "expected", "readers"),
    [
        pytest.param(text, expected, readers, id=ascii(text))
        for cases, readers in TABLE
        for text, expected in cases.items()
    ],
)
def test_a_value_means_the_same_everywhere(
    text: str, expected: object, readers: dict[str, Reader]
) -> None:
    for where, read in readers.items():
        if isinstance(expected, Rejected):
            with pytest.raises(REFUSALS, match=re.escape(expected)):
                read(text)
        else:
            assert read(text) == expected, where


def test_every_documented_example_is_in_the_table() -> None:
    rows = PAGE.read_text().partition("## Values")[2].partition("\n\n|")[2].partition("\n\n")[0]
    cases = {text: expected for item, _ in TABLE for text, expected in item.items()}
    assert rows.count("\n") > 6
    for row in rows.splitlines()[2:]:
        _, _, taken, requested, _ = row.split("|")
        for cell, is_rejected in ((taken, False), (requested, True)):
            for text in re.findall("`([^`]+)`", cell):
                assert isinstance(cases[text], Rejected) == is_rejected, text


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("transport.http.max_body_size", "8 MiB", 8 << 20),
        ("transport.http.max_body_size", "8192", 8192),
        ("p2p.max_cache_size_gb", "2Ti", 2048),
        ("p2p.max_cache_size_gb", "50", 50),
        ("images.scrub_interval_hours", "2 weeks", 336),
        ("transport.http.bind_address", ":::8001", "[::]:8001"),
        ("transport.http.announce", "Yes", True),
        ("transport.iroh.enabled", "0", False),
        ("log.level", "DEBUG", "debug"),
        ("tls.extra_names", "[fd00::1], fd00::2", ("fd00::1", "fd00::2")),
        ("consensus.etcd.endpoints", "HTTPS://e1:2379/", ("https://e1:2379",)),
    ],
)
def test_setting_is_converted_to_its_own_unit(name: str, text: str, expected: object) -> None:
    assert setting(name)(text) == expected


def test_a_setting_is_never_rounded() -> None:
    with pytest.raises(ConfigError, match="'90m' is not a whole number of hours"):
        setting("images.scrub_interval_hours")("90m")


def test_every_option_that_counts_seconds_takes_a_duration() -> None:
    specs = [var["argument_spec"] for var in vars(_argspec).values() if _is_spec(var)]
    timed = [
        (spec, name)
        for spec in specs
        for name in spec
        if re.search("timeout|delay|deadline", name) and spec[name]["type"] != "str"
    ]
    assert {name for _, name in timed} == set(DURATIONS)
    for spec, name in timed:
        assert normalize_options(spec, {name: "5m"}) == ({name: 300}, [])
    assert task({"wait_timeout": "500ms"})[0]["wait_timeout"] == 0.5


def _is_spec(value: object) -> bool:
    return isinstance(value, dict) and "argument_spec" in value


def variables(file: Path) -> Any:
    return DataLoader().load_from_file(str(file))


@pytest.mark.parametrize("mac", ["52:54:00:11:22:33", "72:54:00:11:22:33", "525400112233"])
def test_mac_that_yaml_parses_as_a_number_is_restored(tmp_path: Path, mac: str) -> None:
    (tmp_path / "vars.yml").write_text(f"nics: [{{mac: {mac}}}]\n")
    options = variables(tmp_path / "vars.yml")
    assert isinstance(options["nics"][0]["mac"], int)
    assert build_request(**options)["spec"]["nics"][0]["mac"].replace(":", "") == mac.replace(
        ":", ""
    )


BY_ANSIBLE = "refused by Ansible"
VARIABLES = """\
memory: "2 GiB"
description: "Büro"
stop_timeout: "1m 30s"
labels:
  lan: "web"
nics:
  - network: "nat"
    mac: "52-54-00-AA-BB-CC"
"""


async def test_variable_files_are_parsed_correctly_in_every_encoding_variant(
    tmp_path: Path,
) -> None:
    """Errors name the option. Ansible itself rejects files that are not YAML in UTF-8."""
    file = tmp_path / "vars.yml"

    async def read(data: bytes) -> object:
        file.write_bytes(data)
        try:
            params, warnings = task(untagged(variables(file)))
            request = _vm._request(params, check_mode=False)
            validate.string_map(request["spec"].get("labels", {}), "labels", entries=1)
        except AnsibleError:
            raise ParserMessage(BY_ANSIBLE) from None
        except (ApiError, BlixardError) as error:
            raise ParserMessage(str(error)) from None
        if warnings:
            raise ParserMessage(warnings[0])
        return request

    option = r"(?i).*\b(memory|description|stop_timeout|labels|lan|nics|mac)\b"
    wrong = await misparsed_variants(VARIABLES, read, comment="#", fields=option)
    assert [item for item in wrong if not item.endswith(BY_ANSIBLE)] == []
    assert not [item for item in wrong if item.startswith(("UTF-8 with a mark", "CR", "blank"))]
