"""Parsing the host's CPU from libvirt's capabilities XML."""

from __future__ import annotations

from blixard.hypervisor.libvirt.xml import cpu as cpu_xml
from blixard.model.host_cpu import HostCpu

CAPABILITIES = """\
<capabilities>
  <host><cpu><arch>x86_64</arch><signature family='25' model='1' stepping='1'/>
    <maxphysaddr mode='emulate' bits='48'/></cpu></host>
  <guest><arch name='x86_64'>
    <machine maxCpus='288'>pc-q35-7.2</machine><machine canonical='pc-q35-7.2'>q35</machine>
    <machine maxCpus='255'>pc-i440fx-7.2</machine><machine maxCpus='288'>pc-q35-6.2</machine>
  </arch></guest>
  <guest><arch name='i686'><machine maxCpus='288'>pc-q35-5.2</machine></arch></guest>
</capabilities>
"""
SHORT = """\
<cpu mode='custom' match='exact'><model fallback='forbid'>EPYC</model><vendor>AMD</vendor>
  <feature policy='require' name='x2apic'/><feature policy='disable' name='monitor'/>
  <feature policy='require' name='vmx-ept'/></cpu>
"""
EXPANDED = """\
<cpu mode='custom' match='exact'><model fallback='forbid'>EPYC</model><vendor>AMD</vendor>
  <feature policy='require' name='x2apic'/><feature policy='require' name='avx2'/>
  <feature policy='disable' name='monitor'/><feature policy='require' name='vmx-ept'/></cpu>
"""
DOMAIN = """\
<domainCapabilities><cpu>
  <mode name='maximum' supported='yes'/>
  <mode name='host-model' supported='{}'><model fallback='forbid'>EPYC</model></mode>
</cpu></domainCapabilities>
"""


def test_cpu_is_parsed_as_a_model_and_feature_differences() -> None:
    found = cpu_xml.read_cpu(SHORT, EXPANDED, ("EPYC",))
    assert found == HostCpu(
        vendor="AMD",
        model="EPYC",
        features=("avx2", "x2apic"),
        added=("x2apic",),
        missing=("monitor",),
        models=("EPYC",),
    )
    detailed = cpu_xml.with_processor_details(found, CAPABILITIES)
    assert (detailed.signature, detailed.address_bits) == ("25/1/1", 48)
    without_details = cpu_xml.with_processor_details(found, "<capabilities/>")
    assert (without_details.signature, without_details.address_bits) == ("", 0)


def test_only_versioned_x86_64_q35_machine_types_are_listed() -> None:
    assert cpu_xml.machine_types(CAPABILITIES) == ("pc-q35-6.2", "pc-q35-7.2")


def test_unsupported_host_model_is_empty() -> None:
    assert "<model" in cpu_xml.host_model(DOMAIN.format("yes"))
    assert cpu_xml.host_model(DOMAIN.format("no")) == ""
