"""Every validation rule: valid values, invalid values and helpful error messages."""

from __future__ import annotations

import math
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.model.errors import BlixardError, Code
from blixard.model.syntax import validate as v
from blixard.model.vm import NicSpec, VmSpec
from blixard.model.vm_fields import BY_NAME, FIELDS, FieldType

LOOK_ALIKES = ["wеb", "ｗeb", "web\N{ZERO WIDTH SPACE}", "wéb", "web\u0301", "web١", "ᴡeb", "ﬁ"]
UNSAFE = [
    "../etc",
    "a/b/c",
    "a\0b",
    "a\nb",
    "a b",
    "-a",
    "a-",
    ".",
    "..",
    "$(x)",
    "a;b",
    "web\n",
    "\ud800",
]
DIGITS = "0123456789abcdef"


def expect_invalid(check: Callable[[], object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        check()
    error = caught.value
    assert error.code is Code.INVALID_ARGUMENT
    assert error.field
    assert error.message.isascii(), "an error must not contain terminal control characters"
    assert error.message.isprintable()
    assert len(error.message) < 500
    return error


NAMES: dict[str, tuple[Callable[[str], object], list[str], list[str]]] = {
    "vm_name": (v.vm_name, ["a", "0", "web-1", "a" * 63], ["Web", "a.b", "a_b", "a" * 64]),
    "image_name": (
        v.image_name,
        ["a", "tiny-debian", "a.b_c", "a" * 63],
        ["Tiny", "a:b", "sha256", "a" * 64],
    ),
    "image_version": (
        v.image_version,
        ["1", "v1.2+b_3-X", "A" * 63],
        ["+1", "1+", "1:2", "a" * 64],
    ),
    "sha256": (v.sha256, [DIGITS * 4], [DIGITS * 3, DIGITS * 4 + "0", DIGITS.upper() * 4]),
    "token_id": (v.token_id, ["0123456789ab"], ["0123456789a", "0123456789AB", "0" * 13]),
    "hostname": (
        v.hostname,
        ["a", "web.example.org", ".".join(["a" * 63] * 3 + ["a" * 61])],
        [".a", "a.", "a..b", "A", ".".join(["a" * 63] * 4), ".".join(["ab"] * 100)],
    ),
}


@pytest.mark.parametrize("rule", NAMES)
def test_valid_names_are_accepted(rule: str) -> None:
    check, good, _ = NAMES[rule]
    for value in good:
        check(value)


@pytest.mark.parametrize("rule", NAMES)
def test_invalid_name_error_shows_the_value_and_the_rule(rule: str) -> None:
    check, good, bad = NAMES[rule]
    for value in [*bad, *LOOK_ALIKES, *UNSAFE, "a" * 10_000, good[0] + "\n", good[0] + "\0"]:
        message = expect_invalid(lambda value=value: check(value)).message
        assert ascii(value[:60])[1:-1] in message, value
        assert len(message) > len(ascii(value[:60])) + 15
    assert expect_invalid(lambda: check("")).message.startswith("missing: ")


@given(st.text(max_size=80))
def test_every_valid_vm_name_is_a_dns_label(value: str) -> None:
    try:
        v.vm_name(value)
    except BlixardError:
        return
    assert 1 <= len(value) <= 63
    assert set(value) <= set("abcdefghijklmnopqrstuvwxyz0123456789-")
    assert value[0] != "-" != value[-1]


@pytest.mark.parametrize(
    ("reference", "parts"),
    [
        ("tiny", ("tiny", "", "")),
        ("tiny:1.0", ("tiny", "1.0", "")),
        ("sha256:" + DIGITS * 4, ("", "", DIGITS * 4)),
    ],
)
def test_image_references_are_split_into_parts(reference: str, parts: tuple[str, str, str]) -> None:
    assert v.image_reference(reference) == parts


@pytest.mark.parametrize(
    "bad", ["", ":", "tiny:", ":1", "a:b:c", "sha256", "sha256:", "sha256:12", *UNSAFE]
)
def test_invalid_image_references_are_rejected(bad: str) -> None:
    assert expect_invalid(lambda: v.image_reference(bad)).field == "spec.image"


@given(st.text(max_size=300))
def test_any_text_is_a_reference_or_refused(text: str) -> None:
    try:
        name, version, sha256 = v.image_reference(text)
    except BlixardError as error:
        assert error.code is Code.INVALID_ARGUMENT
        return
    assert text == (f"sha256:{sha256}" if sha256 else f"{name}:{version}" if version else name)


@pytest.mark.parametrize(
    "bad",
    [
        {"": "x"},
        {"a b": "x"},
        {"-a": "x"},
        {"a" * 129: "x"},
        {"ä": "x"},
        {"a": "x" * 1025},
        {"a": "ä" * 513},
        {"a": "one\ntwo"},
        {"a": "bell\x07"},
        {"a": "\x9b31m"},
        {"a": "\ud800"},
        {f"key{number}": "" for number in range(65)},
    ],
)
def test_invalid_maps_are_rejected(bad: dict[str, str]) -> None:
    assert expect_invalid(lambda: v.string_map(bad, "labels", entries=64)).field.startswith(
        "labels"
    )


def test_valid_maps_are_accepted() -> None:
    v.string_map({"a/b.c-d_e": "ä" * 512, "x": ""}, "labels", entries=2)


def spec(**fields: object) -> tuple[VmSpec, frozenset[str]]:
    return VmSpec(**({"name": "web1"} | fields)), frozenset(fields)  # type: ignore[arg-type]


@pytest.mark.parametrize("row", [row for row in FIELDS if row.type is FieldType.INTEGER])
def test_integers_have_limits(row: object) -> None:
    row = BY_NAME[row.name]  # type: ignore[attr-defined]
    for good in (row.minimum, row.maximum):
        v.vm_spec(*spec(**{row.name: good}))
    for bad, limit in ((row.minimum - 1, row.minimum), (row.maximum + 1, row.maximum)):
        error = expect_invalid(lambda bad=bad: v.vm_spec(*spec(**{row.name: bad})))
        assert error.field == f"spec.{row.name}"
        assert str(bad) in error.message and f"{limit} {row.unit}".rstrip() in error.message


@pytest.mark.parametrize("name", ["description", "user_data", "network_config"])
def test_texts_have_limits_in_bytes_and_are_not_quoted(name: str) -> None:
    limit = BY_NAME[name].maximum
    v.vm_spec(*spec(**{name: "ä" * (limit // 2)}))
    for bad in ("secret" * limit, "secret\0", "secret\udcff"):
        error = expect_invalid(lambda bad=bad: v.vm_spec(*spec(**{name: bad})))
        assert error.field == f"spec.{name}"
        assert "secret" not in str(error)
        assert "secret" not in repr(error.__cause__)
    assert (
        str(limit) in expect_invalid(lambda: v.vm_spec(*spec(**{name: "x" * (limit + 1)}))).message
    )


def test_a_description_may_have_line_feeds_but_no_other_control_characters() -> None:
    v.vm_spec(*spec(description="a\nb"))
    v.vm_spec(*spec(user_data="#cloud-config\nusers: []\n", network_config="a:\n\tb\n"))
    for bad in ("a\rb", "a\x1b[31m", "a\x9b31m", "a\x7f"):
        expect_invalid(lambda bad=bad: v.vm_spec(*spec(description=bad)))


@pytest.mark.parametrize(
    ("nics", "field"),
    [
        ((NicSpec(network="Bridge"),), "spec.nics[0].network"),
        ((NicSpec(network="a" * 33),), "spec.nics[0].network"),
        ((NicSpec(mac="fe:54:00:00:00:01"),), "spec.nics[0].mac"),
        ((NicSpec(mac="00:00:00:00:00:00"),), "spec.nics[0].mac"),
        ((NicSpec(), NicSpec(network="")), "spec.nics[1].network"),
        ((NicSpec(address="10.0.0.1"),), "spec.nics[0].address"),
        ((NicSpec(network="nat", address="10.0.0.01"),), "spec.nics[0].address"),
        ((NicSpec(network="nat", address="fd00::1"),), "spec.nics[0].address"),
        ((NicSpec(network="nat", address="10.0.0.1"),) * 2, "spec.nics[1].address"),
        ((NicSpec(mac="52:54:00:00:00"),), "spec.nics[0].mac"),
        ((NicSpec(mac="52:54:00:00:00:0G"),), "spec.nics[0].mac"),
        ((NicSpec(mac="52:54:00:AA:00:01"),), "spec.nics[0].mac"),
        ((NicSpec(mac="53:54:00:00:00:01"),), "spec.nics[0].mac"),
        ((NicSpec(mac="52:54:00:00:00:01\n"),), "spec.nics[0].mac"),
        ((NicSpec(mac="52:54:00:00:00:01"),) * 2, "spec.nics[1].mac"),
        ((NicSpec(),) * 9, "spec.nics"),
    ],
)
def test_invalid_interfaces_are_rejected(nics: tuple[NicSpec, ...], field: str) -> None:
    assert expect_invalid(lambda: v.vm_spec(*spec(nics=nics))).field == field


def test_valid_interfaces_are_accepted() -> None:
    v.vm_spec(*spec(nics=(NicSpec(mac="52:54:00:00:00:01", network="lan-2"), *[NicSpec()] * 7)))


def test_only_given_fields_are_validated() -> None:
    bad = VmSpec(name="web1", vcpus=-1, image="!", hostname="!")
    v.vm_spec(bad, frozenset())
    assert expect_invalid(lambda: v.vm_spec(bad, frozenset({"hostname"}))).field == "spec.hostname"
    assert expect_invalid(lambda: v.vm_spec(VmSpec(), frozenset())).field == "spec.name"


def test_update_masks_must_name_mutable_fields() -> None:
    v.mask([row.name for row in FIELDS if row.name != "name"])
    for bad in ("name", "", "vcpu", "spec.vcpus", "x" * 10_000, *LOOK_ALIKES):
        error = expect_invalid(lambda bad=bad: v.mask(["vcpus", bad]))
        assert (error.field, "vcpus, memory_mib" in error.message) == ("update_mask", True)


@pytest.mark.parametrize("bad", [-1, -0.1, math.nan, math.inf, 60.1, 10**30])
def test_durations_have_limits(bad: float) -> None:
    error = expect_invalid(lambda: v.seconds(bad, "timeout_seconds", maximum=60))
    assert "0 to 60 seconds" in error.message


def test_valid_durations_are_accepted_and_large_limits_are_printed_in_full() -> None:
    for good in (0, 0.5, 60):
        v.seconds(good, "timeout_seconds", maximum=60)
    assert "315360000" in expect_invalid(lambda: v.seconds(-1, "t", maximum=315_360_000)).message


def test_long_values_are_truncated_in_messages() -> None:
    assert v.shown("x" * 61) == f"'{'x' * 60}' (truncated, 61 characters)"
    assert v.shown("\x1b") == r"'\x1b'"


def test_more_than_255_cpus_are_refused_but_restored_from_an_older_backup() -> None:
    spec, both = VmSpec(name="big", vcpus=300, max_vcpus=512), frozenset({"vcpus", "max_vcpus"})
    with pytest.raises(BlixardError, match="at most 255"):
        v.vm_spec(spec, both)
    v.stored_vm_spec(spec, both)
    with pytest.raises(BlixardError, match="513 is too large"):
        v.stored_vm_spec(VmSpec(name="big", vcpus=513), both)
