---
minor_changes:
  - host_network role - convert netplan and the files of hosting providers and cloud-init, and list all obstacles.
  - host_network role - add the type ``nic``, and the options ``primary``, ``ipv6`` and ``networkd``.
  - host_network role - show the addresses and routes that a change removes.
  - node role - skip the setup of an unchanged host, and exempt Blixard's services from needrestart.
  - brief callback - show tasks whose condition is false only with ``-v``, and hide expected errors of commands.
bugfixes:
  - host_network role - roll back a difference in addresses, routes or DNS that the inventory did not ask for.
  - host_network role - keep the IPv6 settings, the names of NICs, and the addresses and routes of other programs.
  - roles - work with ansible-core before 2.19. The oldest supported version is now 2.16.
