---
galaxy_info:
  standalone: false
  description: Examines the hosts after a failure, and chooses the recovery that loses least
