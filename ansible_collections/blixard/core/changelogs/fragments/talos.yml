---
bugfixes:
  - >-
    blixard_vm, blixard_vms - a Talos configuration that is given as a mapping no longer gets the ``#cloud-config``
    header, which made Talos ignore it. An existing VM is reported as changed once.
