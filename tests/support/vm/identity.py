"""Shell lines with which the Linux test guest reads its own identifiers."""

from __future__ import annotations

SMBIOS_UUID, SMBIOS_SERIAL = "6f1c2a9e-3b7d-4c58-9a10-5e2f8d4b7c31", "SN 1,uuid=<&>"
READ_SMBIOS = "cat /sys/class/dmi/id/product_uuid /sys/class/dmi/id/product_serial"
READ_GENERATION_ID = """
table=$(grep -l VMGENID /sys/firmware/acpi/tables/SSDT*)
address=$(od -An -tu4 -j42 -N4 $table)
for offset in $(seq 40 55); do devmem $((address + offset)) 8; done | cut -c3- | xxd -r -p
"""
"""Prints the ID's 16 bytes. QEMU's ACPI table begins with a buffer's address, and the ID is at
offset 40 in that buffer."""
