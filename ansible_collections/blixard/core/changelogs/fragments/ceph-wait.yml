---
bugfixes:
  - rolling_migration role - a host with Ceph daemons waits until Ceph allows them to stop.
