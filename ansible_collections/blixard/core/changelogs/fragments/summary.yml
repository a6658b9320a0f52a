---
release_summary: >-
  Modules for all that playbooks do with a cluster, a connection through the guest agent, an event source, playbooks by
  name, and images and values as people have them.
