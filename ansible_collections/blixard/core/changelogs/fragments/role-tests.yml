---
minor_changes:
  - >-
    The playbooks ``molecule_create``, ``molecule_converge``, ``molecule_destroy`` and ``molecule_prune`` test a role on
    temporary VMs with Molecule.
