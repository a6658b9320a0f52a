"""Writes and reads a guest's CPU pins and NUMA placement in domain XML. No I/O.

The guest's own NUMA nodes are set at a boot. The pins belong to one host, and are replaced wherever
a definition comes from another host or another time.

Source: https://libvirt.org/formatdomain.html#numa-node-tuning
"""

from __future__ import annotations

from itertools import accumulate, cycle
from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.cpu import CpuPlacement
from blixard.hypervisor.host.cpu_topology import format_cpu_list, parse_cpu_list
from blixard.hypervisor.libvirt.xml.machine import read_sizes
from blixard.model.cpu import split_evenly

_PINS = {"vcpupin", "emulatorpin"}


def add_guest_numa_nodes(root: Element, count: int) -> None:
    """Divide the vCPUs and the memory among the guest's NUMA nodes, if it has several."""
    sizes, cpu = read_sizes(root), root.find("cpu")
    vcpus = sizes["max_vcpus"]
    if (count := min(count, vcpus)) == 1 or cpu is None:
        return
    if (topology := cpu.find("topology")) is not None and vcpus % count == 0:
        topology.attrib |= {"sockets": str(count), "cores": str(vcpus // count)}
    numa, bounds = SubElement(cpu, "numa"), [0, *accumulate(split_evenly(vcpus, count))]
    for index, memory_mib in enumerate(split_evenly(sizes["max_memory_kib"] // 1024, count)):
        cpus = format_cpu_list(range(bounds[index], bounds[index + 1]))
        SubElement(numa, "cell", id=str(index), cpus=cpus, memory=str(memory_mib), unit="MiB")


def set_placement(root: Element, placement: CpuPlacement, *, with_shared: bool = False) -> bool:
    """Replace a definition's pins and memory placement. Return whether they have changed.

    :param with_shared: also pin to the shared CPUs. Those change with each dedicated VM of the
        host, so only a definition that starts at once may contain them.
    """
    before = read_placement(root), read_emulator_cpus(root)
    shared = placement.shared_cpus if with_shared else ()
    pins = [
        Element("vcpupin", vcpu=str(vcpu), cpuset=format_cpu_list(cpus))
        for vcpu, cpus in enumerate(cpus_of_vcpus(root, placement, shared))
        if cpus
    ]
    pins += [Element("emulatorpin", cpuset=format_cpu_list(shared))] if shared else []
    tuning = root.find("cputune")
    if tuning is not None:
        tuning[:] = [*(setting for setting in tuning if setting.tag not in _PINS), *pins]
    elif pins:
        SubElement(root, "cputune").extend(pins)
    _set_memory_nodes(root, placement.memory_nodes)
    return before != (read_placement(root), read_emulator_cpus(root))


def cpus_of_vcpus(
    root: Element, placement: CpuPlacement, shared: tuple[int, ...]
) -> list[tuple[int, ...]]:
    """Return the host CPUs for each vCPU of a definition, including those that are unplugged."""
    choices = placement.cores or (shared,)
    return [choices[vcpu % len(choices)] for vcpu in range(read_sizes(root)["max_vcpus"])]


def read_placement(root: Element) -> CpuPlacement:
    """Return the pins of the vCPUs and the memory placement of a definition."""
    nodes = root.findall("numatune/memnode") or root.findall("numatune/memory")
    return CpuPlacement(
        cores=tuple(parse_cpu_list(pin.get("cpuset", "")) for pin in root.iterfind("*/vcpupin")),
        memory_nodes=tuple(n for node in nodes for n in parse_cpu_list(node.get("nodeset", ""))),
    )


def read_emulator_cpus(root: Element) -> tuple[int, ...]:
    """Return the host CPUs to which QEMU's own threads are pinned; empty for no pin."""
    pin = root.find("cputune/emulatorpin")
    return () if pin is None else parse_cpu_list(pin.get("cpuset", ""))


def _set_memory_nodes(root: Element, nodes: tuple[int, ...]) -> None:
    """Use the mode ``preferred``. With ``strict``, a full NUMA node would get the guest killed."""
    for old in root.findall("numatune"):
        root.remove(old)
    if not nodes:
        return
    tuning, cells = SubElement(root, "numatune"), root.findall("cpu/numa/cell")
    if not cells:
        SubElement(tuning, "memory", mode="preferred", nodeset=str(nodes[0]))
    for cell, node in zip(cells, cycle(nodes)):
        cell_id = cell.get("id", "")
        SubElement(tuning, "memnode", cellid=cell_id, mode="preferred", nodeset=str(node))
