---
all:
  hosts:
    node3:
      blixard_witness: true
