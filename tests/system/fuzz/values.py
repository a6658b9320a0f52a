"""Hostile values: text that breaks parsers, and VM specs that are hostile but valid."""

from __future__ import annotations

import random
import string

from blixard.model.vm import DiskSpec, NicSpec, VmSpec

LABEL = string.ascii_lowercase + string.digits
MIB = 2**20

TEXTS = (
    "",
    " ",
    "\0",
    "../../etc/passwd",
    "<domain type='qemu'/>",
    "]]>",
    "<!--",
    "&lt;&#0;&amp;",
    "<!DOCTYPE a [<!ENTITY b SYSTEM 'file:///etc/passwd'>]>",
    "'; rm -rf / #",
    "$(reboot)`reboot`",
    "%s%n{0}{self}",
    "\r\n\r\nHTTP/1.1 200 OK",
    "\ud800",
    "\ufffe\uffff",
    "\u202egpj.exe",
    "wеb1",  # with a Cyrillic letter
    "ｗｅｂ１",
    "é" * 300,
    "😀",
    "\x1b]0;owned\x07",
    "-rf",
    "a" * 10_000,
    "NaN",
    "1e999",
    "x - at `$.evil",
    "x` - at `$.evil",
    "x` - at `$.name",
    "x` - at `$[0].spec[...]",
    "#cloud-config\n",
    "---\n- *a\n",
)
"""Hostile text. It includes lone surrogates, which UTF-8 cannot encode."""

NUMBERS = (0, -1, 1, 2**31 - 1, 2**31, 2**32, 2**53 + 1, 2**63, 2**64, -(2**63) - 1, 10**400)

_MULTILINE = tuple(text for text in TEXTS if "\0" not in text and "\ud800" not in text)
_ONE_LINE = tuple(text for text in _MULTILINE if text.isprintable() and len(text.encode()) < 900)


def label(rng: random.Random, longest: int = 63) -> str:
    """A DNS label, often at its limits."""
    size = rng.choice((1, 2, 3, longest - 1, longest))
    inner = "".join(rng.choice(LABEL + "-") for _ in range(size - 2))
    ends = [rng.choice(LABEL) for _ in range(min(size, 2))]
    return ends[0] if size == 1 else f"{ends[0]}{inner}{ends[1]}"


def valid_spec(rng: random.Random) -> VmSpec:
    """A spec that validation accepts, each value as hostile as the rules allow."""
    return VmSpec(
        name=label(rng),
        description=_some(rng, _ONE_LINE),
        labels={f"k{at}": _some(rng, _ONE_LINE) for at in range(rng.choice((0, 1, 64)))},
        image="disk:1",
        vcpus=rng.choice((1, 2, 254, 255)),
        memory_mib=rng.choice((32, 33, 1024, 16 * MIB)),
        disk_mib=rng.choice((1, 1024, 64 * MIB)),
        nics=tuple(
            NicSpec(network=rng.choice(("user", "nat")), mac=_mac(rng, at))
            for at in range(rng.randrange(9))
        ),
        hostname=rng.choice((label(rng), ".".join([label(rng, 50)] * 4))),
        user_data=_some(rng, _MULTILINE) + _some(rng, _MULTILINE),
        network_config=rng.choice(("", _some(rng, _MULTILINE))),
        disks=tuple(_disk(rng, at) for at in range(rng.choice((0, 1, 16)))),
        cdrom=rng.choice(("", "disc:1")),
    )


def valid_directory(rng: random.Random) -> str:
    """A data directory that an administrator may configure."""
    return "/" + "/".join(_component(rng) for _ in range(rng.randrange(2, 5)))


def _component(rng: random.Random) -> str:
    text = _some(rng, _ONE_LINE).replace("/", "_").strip(".\ufffe\uffff")
    return text or "srv"


def _disk(rng: random.Random, at: int) -> DiskSpec:
    name = f"{at:x}{label(rng, 62)}"  # a unique prefix, which the guest relies on
    size = rng.choice((0, 1, 64 * MIB))
    return DiskSpec(volume=name, size_mib=size, read_only=rng.random() < 0.5)


def _mac(rng: random.Random, at: int) -> str:
    # An even first byte means unicast. It excludes 00, and fe, which libvirt reserves for the host.
    return bytes((rng.randrange(2, 0xFE, 2), *rng.randbytes(4), at)).hex(":")


def _some(rng: random.Random, texts: tuple[str, ...]) -> str:
    if rng.random() < 0.5:
        return rng.choice(texts)
    kept = "".join(chr(rng.choice((0x20, 0x7E, 0xA0, 0xFFFD, 0x10FFFD))) for _ in range(8))
    return kept + rng.choice(texts)[:200]
