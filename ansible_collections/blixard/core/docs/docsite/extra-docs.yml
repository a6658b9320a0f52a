---
sections:
  - title: Guides
    toctree:
      - first_cluster
      - day_two
      - disaster
