"""Example values and strategies for domains."""

from __future__ import annotations

from hypothesis import strategies as st

from blixard.hypervisor.contract.backend import Domain, GuestPlatform, Nic, Overlay, Seed
from blixard.model.platform import GuestCpu
from blixard.model.vm import Firmware, Graphics

UUID = "6f1c2a34-9b0e-4d57-8a21-3c4d5e6f7081"
DIRECTORY = f"/var/lib/blixard/domains/{UUID}"

NETWORKS = (("user", ""), ("nat", ""), ("nat", "192.168.147.9"))


PLATFORM = GuestPlatform(
    number=2,
    machine="pc-q35-7.2",
    cpu=GuestCpu(
        accelerator="kvm",
        vendor="Intel",
        model="Haswell",
        features=("abm", "avx2"),
        added=("abm", "ss"),
        missing=("hle", "rtm"),
        address_bits=46,
    ),
)


def example_domain(**changes: object) -> Domain:
    values = {
        "uuid": UUID,
        "name": "web-1",
        "vcpus": 2,
        "memory_mib": 1024,
        "overlay": Overlay(
            path=f"{DIRECTORY}/root.qcow2",
            base_path="/var/lib/blixard/images/debian-12.qcow2",
            base_format="qcow2",
            size_bytes=10 << 30,
        ),
        "seed": Seed(
            path=f"{DIRECTORY}/seed.iso", hostname="web-1", instance_id=UUID, user_data=""
        ),
        "nics": (Nic(mac="52:54:00:12:34:56"),),
        "console_log": f"{DIRECTORY}/console.log",
        "directory": DIRECTORY,
        "revision": 3,
    }
    return Domain(**(values | changes))


# Anything a path component may hold on Linux and in XML, hostile characters first.
components = st.text(
    st.one_of(
        st.sampled_from("<>&'\"]%;$`{}*?~ ,=:\\"),
        st.characters(exclude_categories=("Cs", "Cc", "Cn"), exclude_characters="/"),
    ),
    min_size=1,
    max_size=20,
).filter(lambda text: text not in (".", ".."))

names = st.from_regex(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}", fullmatch=True)
macs = st.binary(min_size=6, max_size=6).map(lambda raw: bytes((raw[0] & 0xFE, *raw[1:])).hex(":"))
_directories = st.lists(components, min_size=2, max_size=4)
_files = st.lists(
    components.filter(lambda name: name != "nvram.fd"), min_size=3, max_size=3, unique=True
)


@st.composite
def domains(draw: st.DrawFn) -> Domain:
    """Domains that every backend accepts."""
    directory = "/" + "/".join(draw(_directories))
    inside = draw(_files)
    vcpus, memory_mib = draw(st.integers(1, 512)), draw(st.integers(1, 1 << 20))
    base = draw(components)
    return Domain(
        uuid=str(draw(st.uuids())),
        name=draw(names),
        vcpus=vcpus,
        memory_mib=memory_mib,
        max_vcpus=draw(st.sampled_from((0, vcpus, vcpus + 3))),
        max_memory_mib=draw(st.sampled_from((0, memory_mib, 2 * memory_mib))),
        firmware=draw(st.sampled_from(Firmware)),
        graphics=draw(st.sampled_from(Graphics)),
        platform=draw(st.sampled_from((None, PLATFORM))),
        overlay=Overlay(
            path=f"{directory}/{inside[0]}",
            base_path=f"/base-{base}",
            base_format=draw(st.sampled_from(("raw", "qcow2"))),
            size_bytes=512 * draw(st.integers(1, 1 << 30)),
        ),
        seed=draw(
            st.none()
            | st.just(
                Seed(path=f"{directory}/{inside[1]}", hostname="h", instance_id="i", user_data="")
            )
        ),
        nics=tuple(
            Nic(mac=mac, network=network, address=address)
            for mac in draw(st.lists(macs, max_size=4, unique=True))
            for network, address in [draw(st.sampled_from(NETWORKS))]
        ),
        console_log=f"{directory}/{inside[2]}",
        directory=directory,
        revision=draw(st.integers(0, 1 << 62)),
    )
