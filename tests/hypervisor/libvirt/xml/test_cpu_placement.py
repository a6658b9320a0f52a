"""The host's topology from sysfs, and a guest's pins and NUMA nodes in its definition."""

from __future__ import annotations

from pathlib import Path

from blixard.hypervisor.contract.cpu import CpuPlacement
from blixard.hypervisor.host.cpu_topology import read_topology
from blixard.hypervisor.libvirt.xml.cpu_placement import (
    add_guest_numa_nodes,
    read_emulator_cpus,
    read_placement,
    set_placement,
)
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.cpu import NumaNode

DOMAIN = """<domain><memory unit="MiB">513</memory><vcpu>2</vcpu>
<cpu><topology sockets="1" cores="2" threads="1"/></cpu></domain>"""


def test_siblings_form_cores_and_offline_cpus_are_omitted(tmp_path: Path) -> None:
    for cpu, (node, siblings) in enumerate([(0, "0-1"), (0, "0-1"), (1, "2"), (1, "")]):
        for name in ("topology", f"node{node}"):
            (tmp_path / f"cpu/cpu{cpu}/{name}").mkdir(parents=True)
        (tmp_path / f"cpu/cpu{cpu}/topology/thread_siblings_list").write_text(f"{siblings}\n")
        (tmp_path / f"node/node{node}").mkdir(parents=True, exist_ok=True)
        (tmp_path / f"node/node{node}/meminfo").write_text(f"Node {node} MemTotal: 2048 kB\n")
    (tmp_path / "cpu/online").write_text("0-2\n")
    assert read_topology(tmp_path) == (NumaNode(0, ((0, 1),), 2), NumaNode(1, ((2,),), 2))


def test_another_host_changes_the_pins_but_not_what_the_guest_sees() -> None:
    root, source = from_xml(DOMAIN), CpuPlacement(cores=((2, 3), (6, 7)), memory_nodes=(0, 1))
    assert not set_placement(root, CpuPlacement(shared_cpus=(0,)))
    add_guest_numa_nodes(root, 2)
    assert set_placement(root, source)
    assert read_placement(root) == source
    cpu = root.findall("cpu")[0]
    assert cpu[0].attrib == {"sockets": "2", "cores": "1", "threads": "1"}
    assert [(cell.get("cpus"), cell.get("memory")) for cell in cpu[1]] == [
        ("0", "257"),
        ("1", "256"),
    ]

    visible = to_xml(cpu)
    assert set_placement(root, CpuPlacement(cores=((4,), (5,)), shared_cpus=(0,)), with_shared=True)
    assert (read_placement(root), read_emulator_cpus(root)) == (
        CpuPlacement(cores=((4,), (5,))),
        (0,),
    )
    assert to_xml(cpu) == visible
    assert set_placement(root, CpuPlacement())
    assert root.findall("cputune/*") == root.findall("numatune") == []
