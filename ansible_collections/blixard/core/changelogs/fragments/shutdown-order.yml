---
bugfixes:
  - node role - in a host shutdown, Ceph from cephadm, WireGuard and similar local services stop only after the guests.
