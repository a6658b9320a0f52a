---
minor_changes:
  - >-
    blixard_vm, blixard_vms - add the option ``video``. Every VM now has a video card by default, and ``graphics``
    controls only the VNC display.
