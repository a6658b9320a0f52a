---
galaxy_info:
  standalone: false
  description: Makes one cluster of hosts that run blixardd
