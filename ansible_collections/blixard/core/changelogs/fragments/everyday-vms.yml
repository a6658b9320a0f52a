---
minor_changes:
  - blixard_vm, blixard_vms - ``wait_for`` accepts ``cloud_init``, which fails with cloud-init's errors.
  - blixard_vm, blixard_vms - an interface on a bridge or VLAN takes ``static_addresses`` and ``gateways``.
  - blixard_vm, blixard_vms - ``on_image_change=rebuild`` moves a VM to another image.
bugfixes:
  - blixard inventory plugin - ``ansible_host`` is never the unreachable address on the network ``user``.
  - blixard_vm - the first example creates a VM that SSH can reach, and the Windows example needs no image.
