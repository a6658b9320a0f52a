---
galaxy_info:
  standalone: false
  description: Forms a cluster from hosts that run blixardd
