---
galaxy_info:
  standalone: false
  description: Upgrades and reboots the hosts of a cluster while their VMs keep running
