---
galaxy_info:
  standalone: false
  description: Acquires the maintenance lock for a step on one host
