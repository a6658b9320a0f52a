---
argument_specs:
  main:
    short_description: Empty, upgrade and reboot hosts in turn, while their VMs run on
    version_added: 0.8.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Takes the hosts of the play one after another. Packages are upgraded. A host that needs a reboot
        is emptied, rebooted, waited for, and gets its VMs back. One that needs none keeps them.
      - Nothing is touched before all hosts are found to be ready. The first one that fails ends the run.
      - How far a run is stands in the cluster. One that was killed is started again, and goes on there.
    options:
      blixard_at_once:
        description:
          - So many hosts at most are out of the cluster at a time. They leave it one after another.
          - Never are there more voters among them than the cluster can miss.
        type: int
        default: 1
      blixard_without_majority:
        description:
          - Reboot a voter though too few are left meanwhile to decide anything, as in a cluster of two.
            Guests run on.
        type: bool
        default: false
      blixard_upgrade:
        description:
          - When to upgrade the host's packages.
          - With V(running) guests stay on meanwhile, and the host is emptied if it needs a reboot then.
          - With V(drained) the host is emptied first, wherever there is something to upgrade.
        type: str
        choices: [running, drained, never]
        default: running
      blixard_upgrade_tasks:
        description:
          - File with tasks that upgrade the host instead, for packages that do not come by apt. They run on each
            host of each run.
        type: str
        default: ""
      blixard_reboot_reason:
        description:
          - Why the host needs a reboot; an empty text where it needs none. Without it, the host is looked at.
          - That finds C(/run/reboot-required), a newer kernel than the one that runs, and what needrestart
            says where that is installed.
        type: str
      blixard_reboot_check_tasks:
        description: File with tasks that look at the host instead, and set the fact C(blixard_reboot_reason).
        type: str
        default: ""
      blixard_most_uptime_hours:
        description:
          - A host that is up for longer needs a reboot, too; V(0) stands for any time. With V(1) all hosts are
            rebooted, and those that a run which was killed has rebooted are left alone by the next.
        type: float
        default: 0
      blixard_before_tasks:
        description: File with tasks that run on a host before it is emptied, such as a word to the monitoring.
        type: str
        default: ""
      blixard_drained_tasks:
        description: File with tasks that run while no guest is on the host, such as an update of its firmware.
        type: str
        default: ""
      blixard_after_tasks:
        description:
          - File with tasks that run when the host is back, before it takes VMs. Where one fails, it takes none.
        type: str
        default: ""
      blixard_task_timeout:
        description: Seconds that each of these tasks may take, and the upgrade of packages.
        type: int
        default: 3600
      blixard_unmovable:
        description:
          - What to do where a VM cannot move, since it has a device of its host, or no other node can take it.
          - V(refuse) ends the run before it touches a host, and names each such VM.
          - V(shut_down) shuts it down for the reboot, and starts it when the host is back.
          - V(leave) leaves it to the host, which shuts it down when it reboots.
        type: str
        choices: [refuse, shut_down, leave]
        default: refuse
      blixard_moves_at_once:
        description: So many VMs move at a time; V(0) stands for as many as the nodes' settings allow.
        type: int
        default: 0
      blixard_drain_timeout:
        description: Seconds within which a host has to be empty. Otherwise it takes VMs again, and the run ends.
        type: int
        default: 3600
      blixard_expendable_guests:
        description:
          - Names of guests on the hosts that are not Blixard's, and may go down with them. Any other one ends the
            run before it touches a host.
        type: list
        elements: str
        default: []
      blixard_reboot_command:
        description: What reboots the host; empty for its own way.
        type: str
        default: ""
      blixard_boot_time_command:
        description: Its output changes with each boot.
        type: str
        default: cat /proc/sys/kernel/random/boot_id
      blixard_reboot_test_command:
        description: It has to succeed for the host to count as booted.
        type: str
        default: whoami
      blixard_reboot_timeout:
        description: Seconds within which the host has to be up again.
        type: int
        default: 900
      blixard_steering_host:
        description:
          - Host from which the run is steered, where that is one of them; empty to have it found out.
          - Its turn comes last. It reboots when the run has ended, and the next run gives it back to the cluster.
        type: str
        default: ""
      blixard_health_timeout:
        description:
          - Seconds within which the host has to have what the cluster decided meanwhile, and its hypervisor has to
            answer. Otherwise the run ends, and says what was missing.
        type: int
        default: 600
      blixard_guests_command:
        description: Lists the guests that are on, with the UUID and the name of each in a line.
        type: list
        elements: str
        default: [virsh, --connect, qemu:///system, list, --uuid, --name]
      blixard_return:
        description:
          - Which VMs come back to a host when it takes VMs again.
          - V(pinned) are those that were put on it by name, V(all) are also those that have just left it.
          - A VM that cannot come back stays where it runs. The report names it.
        type: str
        choices: [pinned, all, none]
        default: pinned
      blixard_return_timeout:
        description: Seconds within which they have to be back. Those that are not stay where they run.
        type: int
        default: 3600
      blixard_report:
        description:
          - File on the controller for the report as JSON. Jobs of AWX have it as the artifact C(blixard_rolling).
        type: str
        default: ""
