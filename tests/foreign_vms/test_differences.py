"""An imported VM equals its description, or the difference is listed."""

from __future__ import annotations

import pytest

from blixard.foreign_vms import conversion
from blixard.foreign_vms.detect import read
from blixard.foreign_vms.machine import DIFFERENCES_MAX, Machine
from blixard.model.errors import BlixardError
from blixard.model.formats.boot_state import BootState
from blixard.model.hardware import GuestClock
from blixard.model.vm import Autostart, NicSpec, VmSpec
from tests.support.vm.ovf import disk_item, item, ovf_text

MAC_1, MAC_2 = "52:54:00:00:0a:01", "52:54:00:00:0a:02"


def domain(devices: str = "", top: str = "<vcpu>1</vcpu>", attributes: str = "") -> str:
    return (
        f"<domain type='kvm' {attributes}><name>sample</name><memory unit='GiB'>8</memory>{top}"
        f"<os><type machine='q35'>hvm</type></os><devices>{disk('vdb')}{devices}</devices></domain>"
    )


def disk(target: str, inner: str = "") -> str:
    return f"<disk><source file='{target}.img'/><target dev='{target}'/>{inner}</disk>"


def interface(mac: str, inner: str = "") -> str:
    source = "<source bridge='br1'/><model type='virtio'/>"
    return f"<interface type='bridge'><mac address='{mac}'/>{source}{inner}</interface>"


def proxmox(*lines: str) -> str:
    return "\n".join(("name: sample", "machine: q35", "virtio0: local:root", *lines))


def virtualbox(hardware: str) -> str:
    machine = f"<vbox:Machine OSType='Windows10_64'><Hardware>{hardware}</Hardware></vbox:Machine>"
    return ovf_text(item(9, 10, Connection="NAT"), system=machine)


def machine_of(text: str, root_disk: str = "") -> Machine:
    return read(text.encode(), root_disk)


def spec_of(text: str) -> VmSpec:
    return conversion.spec_for(machine_of(text), "sample", ())


def differences_of(text: str, root_disk: str = "") -> str:
    machine = machine_of(text, root_disk)
    spec = conversion.spec_for(machine, "sample", ())
    return "\n".join(conversion.differences(machine, spec, BootState()))


def labels(text: str, root_disk: str = "") -> list[str]:
    return [part.label for part in machine_of(text, root_disk).disks]


def error_message(text: str, root_disk: str = "") -> str:
    with pytest.raises(BlixardError) as caught:
        machine_of(text, root_disk)
    return caught.value.message


@pytest.mark.parametrize("text", [domain(), proxmox("numa: 0", "agent: 1"), ovf_text()])
def test_nothing_is_listed_for_a_machine_that_is_imported_completely(text: str) -> None:
    assert differences_of(text) == ""


def test_ovf_disks_are_ordered_by_controller_and_address() -> None:
    second = item(2000, 6, Address=1, ResourceSubType="virtio")
    items = (second, disk_item("far", 0, 2000), disk_item("ten", 10), disk_item("zero", 0))
    text = ovf_text(*items, disks=("far", "ten", "zero"), root_address=2)
    assert labels(text) == ["zero", "d1", "ten", "far"]
    order = '<vmw:ExtraConfig vmw:key="bios.hddOrder" vmw:value="scsi1:0"/>'
    assert labels(text.replace(second, second + order))[0] == "far"
    boot = '<vmw:BootOrderSection vmw:instanceId="310" vmw:type="disk"/></VirtualSystem>'
    assert labels(text.replace("</VirtualSystem>", boot))[0] == "ten"


def test_guessed_root_disk_among_several_controller_types_is_reported() -> None:
    sata = item(4, 20, Address=0, ResourceSubType="vmware.sata.ahci")
    text = ovf_text(sata, disk_item("d2", 0, 4), disks=("d2",))
    assert "--root-disk" in differences_of(text)
    assert "--root-disk" not in differences_of(text, "d1")


def test_domain_disks_are_ordered_as_libvirt_boots_them() -> None:
    devices = disk("hda") + disk("vdaa") + disk("vda")
    assert labels(domain(devices)) == ["vda", "vdb", "vdaa", "hda"]
    assert labels(domain(devices + disk("hdb", "<boot order='2'/>")))[0] == "hdb"


@pytest.mark.parametrize(
    ("text", "name", "expected"),
    [
        (proxmox("virtio1: local:7/data.raw"), "virtio1", ["virtio1", "virtio0"]),
        (proxmox("virtio1: local:7/data.raw"), "data.raw", ["virtio1", "virtio0"]),
        (domain(disk("vdc")), "vdc", ["vdc", "vdb"]),
        (ovf_text(disk_item("d2", 1), disks=("d2",)), "./d2.img", ["d2", "d1"]),
    ],
    ids=range(4),
)
def test_the_user_names_the_root_disk(text: str, name: str, expected: list[str]) -> None:
    assert labels(text, name) == expected
    assert machine_of(text, name).parts == machine_of(text).parts
    assert f"matches no disk: give one of {expected[1]}, {expected[0]}" in error_message(
        text, "other"
    )


def test_files_keep_the_indexes_that_older_clients_and_daemons_use() -> None:
    ovf = ovf_text(disk_item("d2", 0), disks=("d2",), root_address=1)
    for text, as_listed in ((ovf, ["d1", "d2"]), (domain(disk("vda")), ["vdb", "vda"])):
        assert [part.label for part in machine_of(text).parts] == as_listed
        assert labels(text) == as_listed[::-1]


@pytest.mark.parametrize(
    "text",
    [
        ovf_text(
            item(8, 10, Address=MAC_2, AddressOnParent=10),
            item(9, 10, Address=MAC_1, AddressOnParent=7),
        ),
        domain(
            interface(MAC_2, "<address type='pci' bus='0x0a' slot='0x00'/>")
            + interface(MAC_1, "<address type='pci' bus='0x02' slot='0x00'/>")
        ),
        proxmox(f"net10: virtio={MAC_2}", f"net2: virtio={MAC_1}"),
    ],
    ids=range(3),
)
def test_interfaces_are_ordered_by_address(text: str) -> None:
    assert [nic.mac for nic in spec_of(text).nics] == [MAC_1, MAC_2]


@pytest.mark.parametrize(
    "text",
    [
        ovf_text(item(9, 1, ResourceSubType="vmware.vtpm")),
        ovf_text(item(9, 34, ResourceSubType="vmware.vTPM")),
        ovf_text(item(9, 0, ElementName="Trusted Platform Module")),
        ovf_text('<vmw:ExtraConfig vmw:key="vtpm.present" vmw:value="TRUE"/>'),
        virtualbox("<TrustedPlatformModule type='v2_0'/>"),
        domain("<tpm><backend type='passthrough'/></tpm>"),
        proxmox("tpmstate0: local:tpm,version=v1.2"),
        proxmox("args: -tpmdev emulator,id=tpm0"),
    ],
    ids=range(8),
)
def test_a_tpm_in_any_form_is_imported_with_a_warning(text: str) -> None:
    assert spec_of(text).tpm and "BitLocker" in differences_of(text)


def test_disabled_tpm_or_similar_name_is_not_a_tpm() -> None:
    assert not spec_of(virtualbox("<TrustedPlatformModule type='None'/>")).tpm
    assert not spec_of(ovf_text(item(9, 10, ElementName="TPM network"))).tpm


def test_virtualbox_mac_addresses_and_clock_are_read() -> None:
    adapters = (
        "<Adapter slot='0' enabled='false' MACAddress='080027000000'/>"
        "<Adapter slot='1' enabled='true' MACAddress='0800270000AB'/>"
    )
    spec = spec_of(virtualbox(f"<Network>{adapters}</Network><RTC localOrUTC='UTC'/>"))
    assert (spec.nics, spec.clock) == ((NicSpec(mac="08:00:27:00:00:ab"),), GuestClock.UTC)
    assert spec_of(virtualbox("")).clock is GuestClock.LOCAL


@pytest.mark.parametrize(
    "text",
    [
        ovf_text(item(9, 10, Address=MAC_1, AutomaticAllocation="false")),
        virtualbox(
            "<Network><Adapter enabled='true' MACAddress='525400000A01' cable='false'/></Network>"
        ),
        domain(interface(MAC_1, "<link state='down'/>")),
        proxmox(f"net0: virtio={MAC_1},bridge=vmbr0,link_down=1"),
    ],
    ids=range(4),
)
def test_disconnected_interface_is_not_imported(text: str) -> None:
    assert spec_of(text).nics == ()
    assert "disconnected" in differences_of(text) and MAC_1 in differences_of(text)
    assert conversion.connected_networks(machine_of(text), ("lan",)) == ()


def test_networks_may_be_given_with_or_without_disconnected_interfaces() -> None:
    machine = machine_of(proxmox("net0: virtio,link_down=1", "net1: virtio", "net2: virtio"))
    for given in (("a", "b", "c"), ("b", "c")):
        assert conversion.connected_networks(machine, given) == ("b", "c")


def test_current_and_maximum_sizes_are_imported() -> None:
    spec = spec_of(domain(top="<vcpu current='3'>12</vcpu><currentMemory>524288</currentMemory>"))
    assert (spec.vcpus, spec.max_vcpus, spec.memory_mib, spec.max_memory_mib) == (3, 12, 512, 8192)
    given = conversion.with_overrides(spec, {"vcpus": 20})
    assert (given.vcpus, given.max_vcpus, given.max_memory_mib) == (20, 0, 8192)
    spec = spec_of(proxmox("sockets: 2", "cores: 4", "vcpus: 3"))
    assert (spec.vcpus, spec.max_vcpus) == (3, 8)
    assert (spec_of(domain()).max_vcpus, spec_of(domain()).max_memory_mib) == (0, 0)


def test_proxmox_keywords_are_read_in_any_case() -> None:
    assert spec_of(proxmox("bios: OVMF", "ostype: Win11")) == spec_of(
        proxmox("bios: ovmf", "ostype: win11")
    )


def test_onboot_becomes_autostart_and_tags_become_labels() -> None:
    text = proxmox("onboot: 1", "tags: web;eu-1;c++")
    assert spec_of(text).autostart is Autostart.ALWAYS
    assert spec_of(text).labels == {"web": "true", "eu-1": "true"}
    assert "autostart always" in differences_of(text) and "as labels: c++" in differences_of(text)
    assert spec_of(proxmox("onboot: 0")).autostart is Autostart.PREVIOUS


@pytest.mark.parametrize(
    ("text", "names"),
    [
        (proxmox("protection: 1", "hugepages: 2", "amd-sev: std"), "protection hugepages amd-sev"),
        (proxmox("future: 1", "numa: 1", "vga: qxl", "[PENDING]"), "future numa vga PENDING"),
        (proxmox("net0: virtio,mtu=1400,trunks=1;2,rate=5"), "net0 mtu trunk rate"),
        (proxmox("sata1: local:b,serial=X1,future=1"), "sata1 serial future"),
        (proxmox("boot: order=net0;virtio0"), "network"),
        (proxmox("bios: coreboot", "ostype: win12", "onboot: later"), "bios ostype onboot"),
        (ovf_text('<vmw:Config vmw:key="firmware" vmw:value="coreboot"/>'), "firmware"),
        (
            domain(interface(MAC_1, "<vlan><tag id='77'/></vlan><filterref filter='no-spoof'/>")),
            "VLAN 77 no-spoof",
        ),
        (domain(interface(MAC_1, "<mtu size='1400'/><bandwidth/>")), "mtu bandwidth"),
        (domain(disk("vdc", "<serial>X1</serial><driver cache='none'/>")), "vdc serial cache"),
        (domain("<watchdog/><future/>", "<memoryBacking/>"), "watchdog future memoryBacking"),
        (domain(top="<vcpu cpuset='1'>1</vcpu><on_crash>restart</on_crash>"), "cpuset on_crash"),
        (domain(attributes="id='3'"), "running shut"),
        (ovf_text(item(9, 34, ElementName="GPU", ResourceSubType="vmware.pci")), "GPU vmware.pci"),
        (ovf_text(item(9, 4, ResourceSubType="vmware.nvdimm")), "nvdimm"),
        (ovf_text(item(9, 4711)), "4711"),
        (ovf_text('<vmw:Config vmw:key="nestedHVEnabled" vmw:value="true"/>'), "nestedHVEnabled"),
        (ovf_text(item(9, 10, "<vmw:Config vmw:key='wol'/>", Limit=5)), "wol Limit"),
        (ovf_text(system="<StartupSection/>", disks=("spare",)), "StartupSection spare"),
        (virtualbox("<SharedFolders/>"), "VirtualBox SharedFolders"),
    ],
    ids=range(20),
)
def test_everything_that_is_not_imported_is_listed(text: str, names: str) -> None:
    differences = differences_of(text)
    assert [name for name in names.split() if name not in differences] == [], differences


def test_values_of_unknown_settings_are_not_echoed() -> None:
    for text in (proxmox("cipassword: hunter2"), domain("<graphics type='vnc' passwd='hunter2'/>")):
        assert "passw" in differences_of(text) and "hunter2" not in differences_of(text)


def test_the_list_of_differences_is_capped() -> None:
    differences = machine_of(proxmox(*(f"usb{n}: x" for n in range(500)))).differences
    assert len(differences) == DIFFERENCES_MAX + 1
    assert differences[-1] == f"{500 - DIFFERENCES_MAX} more differences are not listed"


def test_empty_disks_with_an_empty_reference_or_a_property_as_capacity() -> None:
    product = '<ProductSection ovf:class="app"><Property ovf:key="mib" ovf:value="7340032"/>'
    text = ovf_text(disk_item("d2", 1), disks=("d2",), system=f"{product}</ProductSection>")
    text = text.replace('"1048576" ovf:fileRef="file-d2"', '"${app.mib}" ovf:fileRef=""')
    assert (machine_of(text).disks[1].file, spec_of(text).disks[0].size_mib) == ("", 7)
    assert "has no default value" in error_message(text.replace("7340032", ""))


def test_ovf_0_9_is_supported() -> None:
    old = ovf_text(disk_item("d2", 1), disks=("d2",)).replace("InstanceID", "InstanceId")
    for name, tag in (
        ("DiskSection", "Section"),
        ("VirtualHardwareSection", "Section"),
        ("VirtualSystem", "Content"),
    ):
        old = old.replace(f"<{name}", f'<{tag} xsi:type="ovf:{name}_Type"')
        old = old.replace(f"</{name}", f"</{tag}")
    assert spec_of(old) == spec_of(ovf_text(disk_item("d2", 1), disks=("d2",)))
    assert "OVF 0.9" in error_message('<Envelope><Content type="VirtualSystem_Type"/></Envelope>')


def test_machine_without_a_name_requires_the_name_option() -> None:
    with pytest.raises(BlixardError, match="--name"):
        conversion.name_for(machine_of("sata0: local:a"))
