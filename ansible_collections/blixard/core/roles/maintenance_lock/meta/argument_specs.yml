---
argument_specs:
  main:
    short_description: Acquire the maintenance lock for a step on one host
    version_added: 0.18.0
    description:
      - Acquires the maintenance lock of the host's cluster. The task file C(release) releases the lock.
      - A host whose daemon is not running or reaches no quorum continues without the lock, so that it can be repaired.
    author:
      - Blixard contributors
    options:
      blixard_lock_timeout:
        description:
          - Seconds to wait while another run holds the maintenance lock.
          - After that, the run fails and names the other run.
        type: int
        default: 0
      blixard_lock_ttl:
        description:
          - Seconds after which the maintenance lock of a killed run expires.
          - A live run renews its lock in the background.
        type: int
        default: 60
      blixard_lock_owner:
        description:
          - The owner under whose maintenance lock the role works, such as a person or a workflow. By default, the run.
          - A lock that this owner already holds stays held afterwards, and keeps its reason and its time to live.
        type: str
        default: ""
        version_added: 0.19.0
      blixard_lock_reason:
        description: The reason to show to others.
        type: str
        default: maintenance
      blixard_lock_quorum:
        description: The option O(blixard.core.blixard_maintenance_lock#module:quorum) of the lock.
        type: str
        choices: [keep, keep_if_possible, ignore]
        default: keep_if_possible
      blixard_lock_node_goes_down:
        description: Whether the step can take the host's node down. If so, the quorum check counts the batch.
        type: bool
        default: true
