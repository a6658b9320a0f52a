---
minor_changes:
  - The playbooks ``blixard.core.bootstrap``, ``blixard.core.image_rollout`` and ``blixard.core.remove_node`` run by
    name, without a checkout.
  - cluster role - the entry point ``remove`` empties a node and removes it from the cluster.
  - The collection declares what an execution environment needs for it, which is an SSH client.
  - The documentation has guides for a first cluster, routine work and a lost host.
bugfixes:
  - node role - a relative ``blixard_wheel`` or ``blixard_wheelhouse`` is also looked for in the current directory.
    Playbooks that were run by name did not find it there.
