"""A task's mapping reaches the guest with the values that its author wrote, or is refused."""

from __future__ import annotations

import email
import json
import string
from typing import Any

import pytest
import yaml
from ansible.parsing.dataloader import DataLoader
from ansible.parsing.vault import VaultLib, VaultSecret, VaultSecretsContext
from hypothesis import example, given, settings
from hypothesis import strategies as st

from ansible_collections.blixard.core.plugins.module_utils import _argspec, _first_boot
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils._normalization import normalize_options
from ansible_collections.blixard.core.plugins.plugin_utils._string_coercion import coerce_strings
from blixard.hypervisor.contract.domain import Seed
from blixard.hypervisor.host.seed import seed_files
from blixard.model.requests import CreateVmRequest
from blixard.model.vm import VmSpec
from blixard.services.validation.normalize import normalize_request

VM, COPY = _argspec.VM["argument_spec"], _argspec.VM_COPY["argument_spec"]

WORDS = st.text(string.printable + "ü\x85\xa0\u2028\u2029\ufeff\U0001f600", max_size=8)
SCALARS = st.one_of(
    WORDS,
    st.sampled_from(["0644", "no", "1:30", "~", "<<", "=", "2020-01-02", "MIME-Version: 1.0 ü"]),
    st.none() | st.booleans() | st.integers() | st.floats(),
    st.binary(max_size=80),
    st.dates() | st.datetimes(),
)
KEYS = WORDS | st.integers() | st.booleans() | st.dates()
VALUES = st.recursive(
    SCALARS | st.sets(WORDS, max_size=3),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=3),
    max_leaves=8,
)


def sent(option: str, written: str, spec: Any = VM) -> str:
    """Return an option's text, after Ansible has parsed the YAML `written`."""
    arguments, warnings = coerce_strings(spec, {option: DataLoader().load(written)})
    assert not warnings
    return normalize_options(spec, arguments)[0][option]


def on_the_seed(option: str, text: str) -> bytes:
    spec = normalize_request(CreateVmRequest(spec=VmSpec(**{option: text}))).spec
    texts = {"user_data": spec.user_data, "network_config": spec.network_config}
    seed = Seed(path="/seed.iso", hostname="a", instance_id="a", **texts)
    return seed_files(seed)[option.replace("_", "-")]


def read_as_cloud_init(file: bytes) -> object:
    """Return the values of the file's first part."""
    if b"mime-version:" in file[:4096].lower():
        parts = email.message_from_string(file.decode()).walk()
        file = next(part for part in parts if not part.is_multipart()).get_payload(decode=True)
    return yaml.safe_load(file.decode())


def comparable(value: object) -> object:
    """Return a form in which 1 differs from true, and NaN equals itself."""
    if isinstance(value, dict):
        return {repr(key): comparable(item) for key, item in value.items()}
    if isinstance(value, list):
        return [comparable(item) for item in value]
    return value if isinstance(value, set) else repr(value)


@pytest.mark.slow
@settings(max_examples=150, derandomize=True, deadline=None)
@given(VALUES)
@example(b"\x1f\x8b\x08")
@example("a\x85b")
@example("MIME-Version: 1.0 ü")
def test_cloud_init_reads_the_values_that_were_written(value: object) -> None:
    written = yaml.safe_dump({"key": value})
    expected = comparable(yaml.safe_load(written))
    text = sent("user_data", written)
    with_packages = _first_boot.user_data(text, (), "", ("curl",))
    for user_data in (text, with_packages):
        assert comparable(read_as_cloud_init(on_the_seed("user_data", user_data))) == expected
    network_config = on_the_seed("network_config", sent("network_config", written))
    assert comparable(yaml.safe_load(network_config)) == expected


@pytest.mark.parametrize(
    "scalar", ["0644", "0x1f", "1_000", "1:30", "13.10", "off", "~", "2001-12-14t21:59:43.10-05:00"]
)
def test_unquoted_scalar_means_the_same_as_in_a_file(scalar: str) -> None:
    written = f"key: {scalar}"
    assert comparable(yaml.safe_load(sent("user_data", written))) == comparable(
        yaml.safe_load(written)
    )


def test_string_from_a_vault_is_written_as_text(monkeypatch: pytest.MonkeyPatch) -> None:
    secrets = [("default", VaultSecret(b"vault"))]
    monkeypatch.setattr(VaultSecretsContext, "_current", VaultSecretsContext(secrets))
    lines = VaultLib(secrets).encrypt("hidden").decode().splitlines()
    written = "password: !vault |\n" + "".join(f"  {line}\n" for line in lines)
    assert sent("user_data", written) == "#cloud-config\npassword: hidden\n"


def test_text_of_an_ordinary_mapping_is_stable() -> None:
    """Another text would count as a change of every VM that has this user-data."""
    assert sent("user_data", "b: [Köln]\na: 0644") == "#cloud-config\na: 420\nb:\n- Köln\n"


@pytest.mark.parametrize(("option", "spec"), [("user_data", VM), ("content", COPY)])
def test_json_keeps_what_it_can_express(option: str, spec: Any) -> None:
    text = sent(option, "ignition: {mode: 0644, day: 2020-01-02, 7: [1.5, null, no], a: ü}", spec)
    assert json.loads(text) == {
        "ignition": {"mode": 420, "day": "2020-01-02", "7": [1.5, None, False], "a": "ü"}
    }


@pytest.mark.parametrize(("option", "spec"), [("user_data", VM), ("content", COPY)])
@pytest.mark.parametrize(
    "value",
    ["!!binary aGk=", "!!set {a}", ".nan", "2020-01-02T03:04:05Z", "{on: 1}", "{1: a, '1': b}"],
)
def test_json_refuses_what_it_cannot_express(option: str, spec: Any, value: str) -> None:
    with pytest.raises(ApiError, match="JSON") as caught:
        sent(option, f"ignition: {{files: [{value}]}}", spec)
    assert caught.value.field == f"{option}.ignition.files[0]"


@pytest.mark.parametrize("option", ["user_data", "network_config"])
@pytest.mark.parametrize("written", ["- a", "!!set {a}", "true", "7", "!!binary /w=="])
def test_value_that_is_no_document_is_refused(option: str, written: str) -> None:
    with pytest.raises(ApiError, match=f"{option}: must be"):
        sent(option, written)


def test_type_that_yaml_lacks_is_refused() -> None:
    with pytest.raises(ApiError, match=r"user_data\.a\[0\]: a value of type object"):
        coerce_strings(VM, {"user_data": {"a": [object()]}})
