---
collections:
  - name: awx.awx
    version: 24.6.1
