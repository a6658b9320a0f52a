---
bugfixes:
  - brief callback - print the diff of every item of a loop.
  - >-
    blixard_image, blixard_network, blixard_pool, blixard_security_group, blixard_volume - in check mode, the deletion
    of a
    resource that is in use causes a warning instead of a failure, because an earlier task may remove its users.
  - blixard_image, blixard_vm, blixard_volume - check mode accepts a pool, volume, image or drivers disc that an
    earlier task creates.
  - blixard_image_export, blixard_vm_copy, blixard_vm_export - check mode shows a diff if an earlier task creates the
    image or VM.
