"""The exact output of tables."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.cli.base.tables import pairs, table
from blixard.cli.views.records import token_table, vm_table
from blixard.model.cluster import Role, Token
from blixard.model.vm import Vm, VmSpec, VmState, VmStatus

VMS = (
    Vm(
        spec=VmSpec(name="web1", vcpus=1, memory_mib=128),
        status=VmStatus(state=VmState.RUNNING, addresses=("10.0.2.15", "fe80::1")),
        node="demo1",
        image="tiny-debian:1",
    ),
    Vm(
        spec=VmSpec(name="db", vcpus=16, memory_mib=65536),
        status=VmStatus(state=VmState.STOPPED),
        node="demo1",
        image="ubuntu-server:24",
    ),
)


def test_vm_table_layout() -> None:
    assert vm_table(VMS) == (
        " NAME  STATE    NODE   VCPUS  MEMORY   IMAGE             ADDRESS\n"
        " web1  running  demo1  1      128 MiB  tiny-debian:1     10.0.2.15\n"
        " db    stopped  demo1  16     64 GiB   ubuntu-server:24  -\n"
    )


def test_tenant_column_is_last_and_shown_only_with_tenants() -> None:
    """Scripts read the earlier columns by position."""
    with_tenants = [
        replace(vm, tenant=name) for vm, name in zip(VMS, ("default", "acme"), strict=True)
    ]
    assert [line.split()[-1] for line in vm_table(with_tenants).splitlines()] == [
        *("TENANT", "default", "acme")
    ]
    assert vm_table([replace(vm, tenant="default") for vm in VMS]) == vm_table(VMS)


def test_empty_vm_table_has_only_a_header() -> None:
    assert vm_table(()) == " NAME  STATE  NODE  VCPUS  MEMORY  IMAGE  ADDRESS\n"


def test_token_table_shows_each_tokens_state() -> None:
    day = 86_400_000
    tokens = (
        Token(id="0123456789ab", name="ci", role=Role.OPERATOR, created_at_ms=day),
        Token(
            id="0123456789ac",
            name="old",
            created_at_ms=day,
            expires_at_ms=2 * day,
            tenants=("acme", "lab"),
        ),
        Token(id="0123456789ad", name="lost", created_at_ms=day, revoked=True),
    )
    assert token_table(tokens, 2 * day) == (
        " ID            NAME  ROLE      STATE    CREATED                  EXPIRES"
        "                  TENANTS\n"
        " 0123456789ab  ci    operator  active   1970-01-02 00:00:00 UTC  never"
        "                    all\n"
        " 0123456789ac  old   viewer    expired  1970-01-02 00:00:00 UTC  1970-01-03 00:00:00 UTC"
        "  acme, lab\n"
        " 0123456789ad  lost  viewer    revoked  1970-01-02 00:00:00 UTC  never"
        "                    all\n"
    )
    assert "active" in token_table(tokens[1:2], 2 * day - 1)


def test_control_characters_in_cells_are_replaced() -> None:
    assert table(("A",), [("x\x1b[2J\ny",)]) == " A\n x?[2J?y\n"
    assert pairs([("message", "a\rb")]) == " message  a?b\n"


def test_pairs_omit_empty_values() -> None:
    assert pairs([("a", "1"), ("empty", ""), ("abc", "2")]) == " a    1\n abc  2\n"
