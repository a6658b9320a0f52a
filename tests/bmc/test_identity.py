"""The IDs by which a BMC is matched to its host."""

from __future__ import annotations

from pathlib import Path

from blixard.bmc.identity import host_ids, matching_id, usable_ids

UUID = "4c4c4544-0042-3510-8052-b7c04f4e3332"


def test_host_ids_come_from_the_firmware_unless_configured(tmp_path: Path) -> None:
    assert host_ids("", tmp_path) == ()
    (tmp_path / "product_uuid").write_text(f"{UUID.upper()}\n")
    (tmp_path / "product_serial").write_text("7B5RN32\n")
    assert host_ids("", tmp_path) == (UUID, "7b5rn32")
    assert host_ids("S123", tmp_path) == ("s123",)


def test_placeholders_identify_no_host() -> None:
    placeholders = [
        *("", "0", "0123456789", "To Be Filled By O.E.M.", "Default string", "Not Specified"),
        *("System Serial Number", "00000000-0000-0000-0000-000000000000"),
        *("FFFFFFFF-FFFF-FFFF-FFFF-FFFFFFFFFFFF", "03000200-0400-0500-0006-000700080009"),
    ]
    assert usable_ids(placeholders) == ()


def test_uuid_matches_in_any_byte_order_and_is_preferred_to_the_serial_number() -> None:
    assert matching_id([UUID, "s1"], ["s1", "44454c4c-4200-1035-8052-b7c04f4e3332"]) == UUID
    assert matching_id([UUID], ["32334e4f-c0b7-5280-1035-420044454c4c"]) == UUID
    assert matching_id([UUID, "s1"], ["s1"]) == "s1"
    assert matching_id([UUID, "s1"], ["4c4c4544-0042-3510-8052-b7c04f4e3233", "s2"]) == ""
