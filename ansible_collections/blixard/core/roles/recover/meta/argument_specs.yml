---
argument_specs:
  main:
    short_description: Examine the hosts after a failure, and choose the recovery that loses least
    version_added: 0.19.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Shows what has survived, what the recovery does and what that loses, and asks for a confirmation.
        Check mode only shows the plan. The playbook C(blixard.core.recover) carries the plan out.
      - For a state backup, set the variables of the role P(blixard.core.recover_site#role).
    options:
      blixard_recover_lost_nodes:
        description: >-
          The nodes whose hosts are powered off, and stay off. Their VMs come back on other nodes. Any other
          node that does not respond is left alone.
        type: list
        elements: str
        default: []
      blixard_recover_replaced_drives:
        description: >-
          The pools whose storage is new and empty, as C(NODE:POOL), or as C(POOL) for a shared pool. The disks
          that they held are restored.
        type: list
        elements: str
        default: []
      blixard_recover_confirm:
        description: >-
          The ID of the plan, from an earlier run or from check mode. It replaces the question, and is refused
          if the plan has changed.
        type: str
        default: ""
