---
minor_changes:
  - bootstrap playbook - set up a relay on each host of the optional inventory group ``blixard_relay``, and connect the nodes to it.
  - node role - add ``blixard_relay_hosts``, ``blixard_relay_urls``, ``blixard_relay_token`` and ``blixard_relay_ca`` for nodes behind NAT.
