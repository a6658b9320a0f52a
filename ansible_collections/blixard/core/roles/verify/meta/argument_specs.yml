---
argument_specs:
  main:
    short_description: Test a cluster with small temporary guests
    description:
      - Checks each host, network, pool and backup store, as well as live migration and replication.
      - Prints the results with their remedies, and fails if a check has failed. Changes no other VM.
    author: Blixard contributors
    options:
      blixard_verify_allow_emulation:
        description: Report a host without KVM as a warning, instead of a failure.
        type: bool
        default: false
      blixard_verify_min_mtu:
        description: A smaller MTU between two hosts is a failure.
        type: int
        default: 1500
      blixard_verify_min_mbit:
        description: A lower bandwidth between two hosts, in Mbit/s, is a warning.
        type: int
        default: 900
      blixard_verify_max_flush_ms:
        description: A higher 99th percentile of the flush latency, in milliseconds, is a warning.
        type: int
        default: 10
      blixard_verify_skip:
        description: Checks to omit, from V(link), V(backup), V(replication), V(pool), V(network) and V(migration).
        type: list
        elements: str
        choices: [link, backup, replication, pool, network, migration]
        default: []
      blixard_verify_fence_host:
        description: The inventory name of the host for the fencing test, which resets that host.
        type: str
        default: ""
      blixard_verify_image:
        description: A file on the controller with the guest image. By default, the first host builds the image.
        type: str
        default: ""
      blixard_verify_own_image:
        description: An image of the cluster or the catalogue, such as V(debian:13), to boot on every host.
        type: str
        default: ""
        version_added: 0.18.0
      blixard_verify_own_vm:
        description: Settings for the guests of that image.
        type: dict
        default: {}
        version_added: 0.18.0
        options:
          memory:
            description: Memory of the guest.
            type: str
          firmware:
            description: V(bios) or V(uefi).
            type: str
          os:
            description: The preset for the guest OS.
            type: str
          cpu_model:
            description: CPU model of the guest.
            type: str
          disk_bus:
            description: Bus of the root disk.
            type: str
          tenant:
            description: The tenant that owns the guest.
            type: str
          wait_for_console:
            description: Text that proves the boot, by default the login prompt. If empty, the guest agent must start.
            type: str
      blixard_verify_report:
        description: A file on the controller that receives the results as JSON.
        type: str
        default: ""
      blixard_verify_timeout:
        description: Seconds to wait for one step, such as a boot or a migration.
        type: int
        default: 120
      blixard_verify_time_limit:
        description: Seconds from the start until the hosts clean up by themselves. Must exceed the run's duration.
        type: int
        default: 3600
      blixard_verify_cleanup_only:
        description: Only remove what an interrupted run has left.
        type: bool
        default: false
