"""Validates request fields, without consulting the cluster's state.

Each error names the field's path, the value, and what would be valid. The checks raise BlixardError
with code INVALID_ARGUMENT. Patterns are ASCII only, so that look-alike characters are rejected and
results do not depend on Unicode tables.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from ipaddress import ip_address
from typing import Any

from blixard.model import cpu, io_limits
from blixard.model.audit import CALLER_MAX
from blixard.model.errors import BlixardError, invalid
from blixard.model.forward import FORWARDS
from blixard.model.hardware import BootDevice
from blixard.model.placement import PlacementSpec
from blixard.model.standby import COPIES_MAX, EVERY_SECONDS_MAX
from blixard.model.syntax import static_addresses
from blixard.model.syntax.parse import MAC_PATTERN
from blixard.model.syntax.rule import NO_RULE, Rule, check_fields, if_given, optional, or_empty
from blixard.model.tenant import SHARED
from blixard.model.vm import USER_NETWORK, DiskSpec, NicSpec, VmSpec
from blixard.model.vm_fields import BY_NAME, FIELDS, STORED_VCPUS_MAX, Field, FieldType, Kind
from blixard.model.volume import SIZE_MIB_MAX

_LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_DNS_LABEL = re.compile(_LABEL)
_DNS_NAME = re.compile(rf"{_LABEL}(\.{_LABEL})*")
_IMAGE_NAME = re.compile(r"[a-z0-9]([a-z0-9._-]{0,61}[a-z0-9])?")
_IMAGE_VERSION = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._+-]{0,61}[A-Za-z0-9])?")
_SHA256 = re.compile(r"[0-9a-f]{64}")
_KEY = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._/-]{0,126}[A-Za-z0-9])?")
_MAC = re.compile(r"[0-9a-f]{2}(:[0-9a-f]{2}){5}")
_OCTET = r"(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])"
_IPV4 = re.compile(rf"{_OCTET}(\.{_OCTET}){{3}}")
_TOKEN_ID = re.compile(r"[0-9a-f]{12}")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")  # C0, DEL and C1, which terminals act on
_LINE = r"[^\u0000-\u001f\u007f-\u009f]*"
_LINES = r"[^\u0000-\u0009\u000b-\u001f\u007f-\u009f]*"
MAP_VALUE_BYTES = 1024
_SHOWN_LENGTH_MAX = 60
_LISTED_FIELDS_MAX = 20
NETWORK_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?")
DISK_SERIAL_BYTES = 20


def shown(value: str) -> str:
    """Format a value for an error message: escaped, and truncated if it is long."""
    text = ascii(value[:_SHOWN_LENGTH_MAX])
    return (
        text if len(value) <= _SHOWN_LENGTH_MAX else f"{text} (truncated, {len(value)} characters)"
    )


def _check_pattern(pattern: re.Pattern[str], field: str, value: str, expected: str) -> None:
    if not value:
        raise invalid(field, f"missing: {expected}")
    if not pattern.fullmatch(value):
        raise invalid(field, f"{shown(value)} is not valid: {expected}")


def vm_name(value: str, field: str = "name") -> None:
    """Raise INVALID_ARGUMENT unless the value is a VM name: a DNS label (RFC 1123)."""
    _check_pattern(
        _DNS_LABEL,
        field,
        value,
        "1 to 63 lower-case letters, digits and hyphens, starting and ending with a letter or "
        "digit",
    )


def hostname(value: str, field: str = "hostname") -> None:
    """Raise INVALID_ARGUMENT unless the value is a host name: DNS labels joined by dots."""
    limit = BY_NAME["hostname"].maximum
    expected = f"a lower-case DNS name of at most {limit} characters"
    if len(value) > limit:
        raise invalid(field, f"{shown(value)} is not valid: {expected}")
    _check_pattern(_DNS_NAME, field, value, expected)


def image_name(value: str, field: str = "name") -> None:
    """Raise INVALID_ARGUMENT unless the value is a valid image name."""
    _check_pattern(
        _IMAGE_NAME,
        field,
        value,
        "1 to 63 lower-case letters, digits, dots, hyphens and underscores, starting and ending "
        "with a letter or digit",
    )
    if value == "sha256":
        raise invalid(field, "'sha256' is reserved: sha256:HEX refers to an image by its content")


def image_version(value: str, field: str = "version") -> None:
    """Raise INVALID_ARGUMENT unless the value is a valid image version."""
    _check_pattern(
        _IMAGE_VERSION,
        field,
        value,
        "1 to 63 letters, digits, dots, hyphens, plus signs and underscores, starting and ending "
        "with a letter or digit",
    )


def sha256(value: str, field: str = "sha256") -> None:
    """Raise INVALID_ARGUMENT unless the value is a SHA-256 in lower-case hexadecimal."""
    _check_pattern(_SHA256, field, value, "64 lower-case hexadecimal digits")


def token_id(value: str, field: str = "id") -> None:
    """Raise INVALID_ARGUMENT unless the value is a valid token ID."""
    _check_pattern(_TOKEN_ID, field, value, "12 lower-case hexadecimal digits")


def image_reference(value: str, field: str = "spec.image") -> tuple[str, str, str]:
    """Split [TENANT/]NAME[:VERSION] or sha256:HEX into (name, version, sha256), '' where absent.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if not value:
        raise invalid(field, "missing: NAME, NAME:VERSION or sha256:HEX of an image")
    head, colon, tail = value.partition(":")
    if head == "sha256" and colon:
        sha256(tail, field)
        return "", "", tail
    if owner := image_tenant(head):
        tenant(owner, field, shared=True)
        head = head.removeprefix(f"{owner}/")
    image_name(head, field)
    if colon:
        image_version(tail, field)
    return head, tail, ""


def image_tenant(reference: str) -> str:
    """Return the tenant that an image reference names, or ''."""
    owner, slash, _ = reference.partition("/")
    return owner if slash else ""


def string_map(
    value: Mapping[str, str], field: str, *, entries: int, bytes_max: int = MAP_VALUE_BYTES
) -> None:
    """Check labels or metadata: at most `entries` pairs, with values of at most `bytes_max` bytes.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if len(value) > entries:
        raise invalid(field, f"too many entries ({len(value)}): at most {entries}")
    for key, item in value.items():
        if not _KEY.fullmatch(key):
            raise invalid(
                field,
                f"key {shown(key)} is not valid: 1 to 128 letters, digits, dots, slashes, hyphens "
                "and underscores, starting and ending with a letter or digit",
            )
        _check_text(f"{field}.{key}", item, bytes_max, multiline=False)


def text(field: str, value: str, bytes_max: int) -> None:
    """Raise INVALID_ARGUMENT unless the value is one line of at most `bytes_max` bytes."""
    _check_text(field, value, bytes_max, multiline=False)


def _check_text(field: str, value: str, bytes_max: int, *, multiline: bool) -> None:
    try:
        size = len(value.encode())
    except UnicodeEncodeError as error:  # the text may be secret, so do not quote it
        where = f"the character at position {error.start} is an unpaired surrogate"
        raise invalid(field, f"must be text that can be encoded as UTF-8: {where}") from None
    if size > bytes_max:
        raise invalid(field, f"too long ({size} bytes): at most {bytes_max}")
    if multiline:
        if "\0" in value:
            raise invalid(field, "must be text without NUL characters")
    elif control := _CONTROL.search(value):
        raise invalid(field, f"must be one line, without control characters like {control[0]!a}")


def _check_lines(field: str, value: str, bytes_max: int) -> None:
    _check_text(field, value, bytes_max, multiline=True)
    if control := _CONTROL.search(value.replace("\n", "")):
        raise invalid(field, f"must not contain control characters like {control[0]!a}")


def _check_ip_addresses(values: tuple[str, ...], field: str, limit: int) -> None:
    if len(values) > limit:
        raise invalid(field, f"too many addresses ({len(values)}): at most {limit}")
    for value in values:
        try:
            is_valid = "%" not in value and not ip_address(value).is_unspecified
        except ValueError:
            is_valid = False
        if not is_valid:
            raise invalid(field, f"{shown(value)} is not an IP address such as 192.0.2.53")


def _check_integer(row: Field, value: int, field: str) -> None:
    unit = f" {row.unit}" if row.unit else ""
    is_unset = value == 0 and row.default is None  # A stored spec has 0 for such a field.
    if value < row.minimum and not is_unset:
        raise invalid(field, f"{value} is too small: at least {row.minimum}{unit}")
    if value > row.maximum:
        raise invalid(field, f"{value} is too large: at most {row.maximum}{unit}")


def network_name(value: str, field: str = "network") -> None:
    """Raise INVALID_ARGUMENT unless the value is a valid network name."""
    _check_pattern(
        NETWORK_NAME,
        field,
        value,
        "user, nat, or the name of a configured network (1 to 32 lower-case letters, digits and "
        "hyphens, starting and ending with a letter or digit)",
    )


def mac(value: str, field: str = "mac") -> None:
    """Raise INVALID_ARGUMENT unless the value is a usable MAC address in normalized form.

    `blixard.model.syntax.parse.mac` produces that form.
    """
    _check_pattern(_MAC, field, value, "six hexadecimal pairs, as in 52:54:00:12:34:56")
    if int(value[:2], 16) & 1:
        raise invalid(field, f"{value} is a multicast address: make the first pair even")
    if value == "00:00:00:00:00:00" or value.startswith("fe:"):
        # libvirt derives the MAC of the host-side device by setting the first byte to fe.
        raise invalid(field, f"{value} is reserved: choose an address like 52:54:00:12:34:56")


def nat_address(value: str, field: str = "address") -> None:
    """Raise INVALID_ARGUMENT unless the value is an IPv4 address."""
    _check_pattern(_IPV4, field, value, "an IPv4 address such as 192.168.147.10")


def nics(value: tuple[NicSpec, ...], field: str) -> None:
    """Raise INVALID_ARGUMENT unless a VM's network interfaces are valid."""
    limit = BY_NAME["nics"].maximum
    if len(value) > limit:
        raise invalid(field, f"too many interfaces ({len(value)}): at most {limit}")
    used_values: set[str] = set()
    for position, nic in enumerate(value):
        where = f"{field}[{position}]"
        check_fields(nic, NIC, f"{where}.")
        if nic.address and nic.network == USER_NETWORK:
            raise no_addresses_error(nic.network, f"{where}.address")
        if nic.forwards and nic.network == USER_NETWORK:
            raise no_forwards_error(nic.network, f"{where}.forwards")
        static_addresses.check_gateways_reachable(nic, f"{where}.gateways")
        static = (("static_addresses", ip) for ip in static_addresses.canonical(nic).static_ips)
        ports = (("forwards", f"port {forward.host_port}") for forward in nic.forwards or ())
        for name, value_ in (("mac", nic.mac), ("address", nic.address or ""), *static, *ports):
            if value_ and value_ in used_values:
                raise invalid(f"{where}.{name}", f"{value_} is given twice: it must be unique")
            used_values.add(value_)


def no_forwards_error(network: str, field: str) -> BlixardError:
    """Return the error for a port forward on a network that the host cannot reach."""
    return invalid(
        field,
        "ports can be forwarded only on network nat and on VXLAN networks with a gateway, "
        f"not on network {network}",
    )


def no_addresses_error(network: str, field: str) -> BlixardError:
    """Return the error for an address that was requested on a network without managed addresses."""
    return invalid(
        field,
        "the cluster assigns addresses only on network nat and on VXLAN networks with a subnet, "
        f"not on network {network}: on a bridge or VLAN, give a static address with its prefix "
        "length, such as 192.0.2.21/24",
    )


def _check_networks(value: tuple[str, ...], field: str) -> None:
    if len(value) > (limit := BY_NAME["nics"].maximum):
        raise invalid(field, f"too many networks ({len(value)}): at most {limit}")
    for index, name in enumerate(value):
        network_name(name, f"{field}[{index}]")


def tenant(value: str, field: str = "tenant", *, shared: bool = False) -> None:
    """Check that a tenant name is a DNS label (RFC 1123).

    The reserved name ``shared``, for images that all tenants may use, is accepted only if `shared`
    is true.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    vm_name(value, field)
    if value == SHARED and not shared:
        raise invalid(
            field, f"tenant '{SHARED}' can own only images, which all tenants can then use"
        )


def volume_name(value: str, field: str = "name") -> None:
    """Raise INVALID_ARGUMENT unless the value is a volume name: a DNS label (RFC 1123)."""
    vm_name(value, field)


def volume_size(value: int, field: str = "size_mib") -> None:
    """Raise INVALID_ARGUMENT unless the value is a valid volume size in MiB."""
    if not 1 <= value <= SIZE_MIB_MAX:
        raise invalid(field, f"{value} is out of range: 1 to {SIZE_MIB_MAX} MiB")


def disks(value: tuple[DiskSpec, ...], field: str) -> None:
    """Raise INVALID_ARGUMENT unless a VM's list of volumes is valid."""
    limit = BY_NAME["disks"].maximum
    if len(value) > limit:
        raise invalid(field, f"too many disks ({len(value)}): at most {limit}")
    volume_by_serial: dict[str, str] = {}
    for position, disk in enumerate(value):
        where = f"{field}[{position}]"
        check_fields(disk, DISK, f"{where}.")
        serial = disk_serial(disk.volume)
        if (other := volume_by_serial.get(serial)) is not None:
            problem = (
                "it is given twice"
                if other == disk.volume
                else (
                    f"the guest could not distinguish it from {other}: both names begin with "
                    f"{serial}"
                )
            )
            raise invalid(f"{where}.volume", f"{shown(disk.volume)} is not valid here: {problem}")
        volume_by_serial[serial] = disk.volume


def disk_serial(volume: str) -> str:
    """Return the disk serial that a guest sees for a volume.

    The serial is the volume name, truncated to virtio-blk's 20 bytes (VIRTIO_BLK_ID_BYTES; virtio
    1.2, section 5.2.6).
    """
    return volume[:DISK_SERIAL_BYTES]


def placement(value: PlacementSpec, field: str) -> None:
    """Raise INVALID_ARGUMENT unless a VM's placement constraints are valid."""
    check_fields(value, PLACEMENT, f"{field}.")
    for apart, together in (("apart", "together"), ("prefer_apart", "prefer_together")):
        for name in getattr(value, apart):
            if name in getattr(value, together):
                raise invalid(
                    f"{field}.{apart}",
                    f"{name} is also listed in {together}: a group cannot have both affinity and "
                    "anti-affinity",
                )


def _check_device_classes(names: tuple[str, ...], field: str, *, limit: int) -> None:
    if len(names) > limit:
        raise invalid(field, f"too many devices ({len(names)}): the maximum is {limit}")
    for index, name in enumerate(names):
        vm_name(name, f"{field}[{index}]")


def _check_groups(
    value: tuple[str, ...], field: str, limit: int = BY_NAME["placement"].maximum
) -> None:
    if len(value) > limit:
        raise invalid(field, f"too many groups ({len(value)}): at most {limit}")
    for index, name in enumerate(value):
        vm_name(name, f"{field}[{index}]")
        if name in value[:index]:
            raise invalid(f"{field}[{index}]", f"{name} is given twice")


def mask(names: Iterable[str], field: str = "update_mask") -> None:
    """Check an update mask, which may list any field of VmSpec except `name`.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    for name in names:
        if name not in BY_NAME or name == "name":
            known = [row.name for row in FIELDS if row.name != "name"]
            listed = ", ".join(known[:_LISTED_FIELDS_MAX])
            expected = f"expected one of {listed}, or another field of VmSpec"
            raise invalid(field, f"{shown(name)} is not a field: {expected}")


def vm_spec(spec: VmSpec, given: frozenset[str]) -> None:
    """Check the fields of `spec` that are named in `given` against their rules in `SPEC`.

    :raises BlixardError: INVALID_ARGUMENT for the first invalid field.
    """
    vm_name(spec.name, "spec.name")
    for name, rule in SPEC.items():
        if name in given and name != "name":
            rule.check(getattr(spec, name), f"spec.{name}")


def stored_vm_spec(spec: VmSpec, given: frozenset[str]) -> None:
    """Like `vm_spec`, but for a spec from a backup.

    Blixard 0.10.0 allowed more vCPUs than this version does. Up to STORED_VCPUS_MAX vCPUs are
    accepted here, so that the backups of such VMs can still be restored.
    """
    counts = {"vcpus": spec.vcpus, "max_vcpus": spec.max_vcpus}
    vm_spec(spec, given - {name for name, n in counts.items() if 0 < n <= STORED_VCPUS_MAX})


def is_caller(value: str) -> bool:
    """Return whether a text is a valid caller name: printable ASCII of limited length."""
    return len(value) <= CALLER_MAX and value.isascii() and (value.isprintable() or not value)


def caller(value: str) -> None:
    """Raise INVALID_ARGUMENT unless the name that a caller declares for itself is valid."""
    if not is_caller(value):
        raise invalid(
            "caller", f"must be printable ASCII of at most {CALLER_MAX} bytes, as in 'AWX job 42'"
        )


def seconds(value: float, field: str, *, maximum: int) -> None:
    """Raise INVALID_ARGUMENT unless the value is from 0 to `maximum` seconds."""
    if not 0 <= value <= maximum:  # NaN fails this as well
        raise invalid(field, f"{value} is out of range: 0 to {maximum} seconds")


def _string_rule(check: Callable[[Any, str], object], pattern: str, *, exclusion: str = "") -> Rule:
    """Return the rule for a required string.

    `pattern` is copied into JSON Schema, so it must have the same meaning in JavaScript (ECMA 262)
    as in Python.
    """
    return Rule(check, {"pattern": f"^{exclusion}(?:{pattern})$"}, required=True)


def line(bytes_max: int) -> Rule:
    """Return the rule for one line of text.

    JSON Schema counts characters instead of bytes, so the schema is never stricter than the check.
    """
    keywords = {"maxLength": bytes_max, "pattern": f"^{_LINE}$"}
    return Rule(lambda value, field: text(field, value, bytes_max), keywords)


def absolute(bytes_max: int) -> Mapping[str, Any]:
    """Return the JSON Schema keywords for an absolute path."""
    return {"maxLength": bytes_max, "pattern": f"^/{_LINE}$"}


def string_maps(entries: int) -> Rule:
    """Return the rule for labels or metadata with at most `entries` pairs."""
    return Rule(
        lambda value, field: string_map(value, field, entries=entries),
        {
            "maxProperties": entries,
            "propertyNames": {"pattern": f"^(?:{_KEY.pattern})$"},
            "additionalProperties": {"type": "string", **line(MAP_VALUE_BYTES).keywords},
        },
    )


VM_NAME = _string_rule(vm_name, _DNS_LABEL.pattern)
IMAGE_NAME = _string_rule(image_name, _IMAGE_NAME.pattern, exclusion="(?!sha256$)")
IMAGE_VERSION = _string_rule(image_version, _IMAGE_VERSION.pattern)
IMAGE_REFERENCE = _string_rule(
    image_reference,
    f"sha256:{_SHA256.pattern}"
    f"|(?:(?:{_DNS_LABEL.pattern})/)?"
    f"(?!sha256(?::|$))(?:{_IMAGE_NAME.pattern})(?::(?:{_IMAGE_VERSION.pattern}))?",
)
SHA256 = _string_rule(sha256, _SHA256.pattern)
TOKEN_ID = _string_rule(token_id, _TOKEN_ID.pattern)
VOLUME_SIZE = Rule(volume_size, {"minimum": 1, "maximum": SIZE_MIB_MAX}, required=True)
NIC: Mapping[str, Rule] = {
    "network": _string_rule(network_name, NETWORK_NAME.pattern)._replace(required=False),
    "mac": optional(_string_rule(mac, MAC_PATTERN)),
    "address": optional(_string_rule(nat_address, _IPV4.pattern)),
    "forwards": FORWARDS,
    **static_addresses.RULES,
}
NETWORKS = Rule(
    _check_networks, {"maxItems": BY_NAME["nics"].maximum, "items": NIC["network"].keywords}
)

_GROUPS = Rule(
    _check_groups,
    {"maxItems": BY_NAME["placement"].maximum, "uniqueItems": True, "items": VM_NAME.keywords},
)
PLACEMENT: Mapping[str, Rule] = {
    "apart": _GROUPS,
    "together": _GROUPS,
    "prefer_apart": _GROUPS,
    "prefer_together": _GROUPS,
    "node_labels": string_maps(BY_NAME["placement"].maximum),
}


def _range_rule(maximum: int, unit: str) -> Rule:
    def check(value: int, field: str) -> None:
        if not 0 <= value <= maximum:
            raise invalid(field, f"{value} is out of range: 0 to {maximum} {unit}")

    return Rule(check, {"minimum": 0, "maximum": maximum})


DISK: Mapping[str, Rule] = {
    "volume": VM_NAME,
    "size_mib": optional(VOLUME_SIZE, 0),
    "pool": optional(VM_NAME),
    "limit_mib_per_second": if_given(_range_rule(io_limits.DISK_MIB_PER_SECOND_MAX, "MiB/s")),
    "limit_iops": if_given(_range_rule(io_limits.DISK_IOPS_MAX, "operations per second")),
}
PROTECT: Mapping[str, Rule] = {
    "copies": _range_rule(COPIES_MAX, "copies"),
    "every_seconds": _range_rule(EVERY_SECONDS_MAX, "seconds"),
}


_BOOT_DEVICES = [device.value for device in BootDevice]


def _check_boot_order(devices: tuple[str, ...], field: str) -> None:
    for position, device in enumerate(devices):
        if device not in _BOOT_DEVICES:
            raise invalid(field, f"{device[:63]!r} is not one of {', '.join(_BOOT_DEVICES)}")
        if device in devices[:position]:
            raise invalid(field, f"{device} is listed twice")


def _field_rule(row: Field) -> Rule:
    """Return the rule for a row of the field table."""
    if row.name == "name":
        return VM_NAME
    if row.kind is Kind.DEVICE_CLASS:
        return Rule(partial(_check_device_classes, limit=row.maximum), {"maxItems": row.maximum})
    if row.kind is Kind.BOOT_DEVICE:
        items = {"type": "string", "pattern": f"^(?:{'|'.join(_BOOT_DEVICES)})$"}
        return Rule(_check_boot_order, {"uniqueItems": True, "items": items})
    if row.kind is Kind.IMAGE:
        return optional(IMAGE_REFERENCE)
    if row.kind is Kind.POOL:
        return optional(VM_NAME)
    if row.kind is Kind.HOSTNAME:
        return optional(_string_rule(hostname, _DNS_NAME.pattern))
    if row.type is FieldType.STRING_MAP:
        return string_maps(row.maximum)
    if row.type is FieldType.NIC_LIST:
        return Rule(nics, {"maxItems": row.maximum})
    if row.type is FieldType.DISK_LIST:
        return Rule(disks, {"maxItems": row.maximum})
    if row.type is FieldType.NAME_LIST:
        check = _check_ip_addresses if row.kind is Kind.IP_ADDRESS else _check_groups
        return Rule(partial(check, limit=row.maximum), {"maxItems": row.maximum})
    if row.type is FieldType.PLACEMENT:
        return Rule(placement, {})
    if row.type is FieldType.PROTECT:
        return Rule(lambda value, field: check_fields(value, PROTECT, f"{field}."), {})
    if row.type is FieldType.INTEGER:
        limits = {"minimum": row.minimum, "maximum": row.maximum}
        return Rule(partial(_check_integer, row), or_empty(limits, 0) if row.minimum else limits)
    if row.type is FieldType.NUMBER:
        bounds = {"minimum": cpu.LIMIT_MIN, "maximum": row.maximum}
        return Rule(partial(cpu.check_limit, row.maximum), or_empty(bounds, 0))
    if row.type in {FieldType.CHOICE, FieldType.BOOLEAN}:
        return NO_RULE  # JSON and protobuf decoding already reject other values
    if row.kind is Kind.NOTES:
        return Rule(
            lambda value, field: _check_lines(field, value, row.maximum),
            {"maxLength": row.maximum, "pattern": f"^{_LINES}$"},
        )
    if row.kind is Kind.DOCUMENT:
        return Rule(
            lambda value, field: _check_text(field, value, row.maximum, multiline=True),
            {"maxLength": row.maximum, "pattern": r"^[^\u0000]*$"},
        )
    return _pattern_rule(row) if row.pattern else line(row.maximum)


def _pattern_rule(row: Field) -> Rule:
    def check(value: str, field: str) -> None:
        text(field, value, row.maximum)
        if value and not re.fullmatch(row.pattern, value):
            raise invalid(field, f"{value!r} is not valid: expected a value such as {row.example}")

    return Rule(check, {"maxLength": row.maximum, "pattern": f"^(?:{row.pattern})?$"})


SPEC: Mapping[str, Rule] = {row.name: _field_rule(row) for row in FIELDS}
"""The rules for the fields of VmSpec. Only fields that are given are checked."""
