---
minor_changes:
  - blixard_vm, blixard_vms - ``os``, ``disk_bus``, ``nic_model``, ``clock``, ``tpm``, ``secure_boot``, ``hyperv`` and ``drivers``
    give a VM the hardware that Windows needs.
  - node role - installs ``swtpm`` and ``swtpm-tools``, for VMs with a TPM.
