---
minor_changes:
  - blixard_vm, blixard_vms - ``clone_of`` takes a VM that runs or has volumes or snapshots, and ``from_snapshot`` names one of these.
  - blixard_vm, blixard_vms - ``forwards`` of an interface on network ``nat`` lead ports of the host to the guest.
bugfixes:
  - blixard_vm, blixard_vms - ``state=stopped`` is recorded, and reported as a change once, where the guest went off by itself.
