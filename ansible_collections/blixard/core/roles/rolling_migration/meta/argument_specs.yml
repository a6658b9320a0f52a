---
argument_specs:
  main:
    short_description: Drain, upgrade and reboot hosts in sequence while their VMs keep running
    version_added: 0.8.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Processes the hosts of the play in sequence and upgrades their packages. If a host needs a
        reboot, the role drains it, reboots it, waits until it is healthy, and migrates its VMs
        back. A host whose guests run in an outdated QEMU is drained without a reboot. Any other
        host keeps its VMs.
      - No host is changed until all hosts have passed the preflight checks. The run stops at the
        first host that fails.
      - Progress is recorded in the cluster and on the hosts. To resume an interrupted run, run the role again.
      - The role fails at its end if a host is not fully patched, for example because a package is on hold.
    options:
      blixard_at_once:
        description:
          - Maximum number of hosts that are out of service at the same time. The hosts are drained
            one after another.
          - The role never takes down more voters than the cluster can lose without losing quorum.
        type: int
        default: 1
      blixard_without_majority:
        description:
          - Reboot a voter even if the cluster loses quorum during the reboot, as in a cluster of
            two voters. Guests keep running.
        type: bool
        default: false
      blixard_lock_timeout:
        description:
          - Seconds to wait while another run holds the maintenance lock.
          - After that, the run fails and names the other run.
        type: int
        default: 0
        version_added: 0.18.0
      blixard_lock_ttl:
        description:
          - Seconds after which the maintenance lock of a killed run expires.
          - A live run renews its lock in the background.
        type: int
        default: 60
        version_added: 0.18.0
      blixard_lock_owner:
        description:
          - The owner under whose maintenance lock the role works, such as a person or a workflow. By default, the run.
          - A lock that this owner already holds stays held afterwards, and keeps its reason and its time to live.
        type: str
        default: ""
        version_added: 0.19.0
      blixard_wait_for_ceph:
        description: Whether a host with Ceph daemons waits until Ceph allows them to stop.
        type: bool
        default: true
        version_added: 0.18.0
      blixard_ceph_timeout:
        description: Seconds to wait for Ceph before each disruptive step.
        type: int
        default: 3600
        version_added: 0.18.0
      blixard_ceph_admin_host:
        description: The inventory host that has Ceph's admin key. If empty, each host asks Ceph itself.
        type: str
        default: ""
        version_added: 0.18.0
      blixard_ceph_command:
        description: >-
          The command for Ceph's CLI. If empty, C(cephadm shell -- ceph)
          on a host with cephadm's daemons, or else C(ceph).
        type: str
        default: ""
        version_added: 0.18.0
      blixard_upgrade:
        description:
          - When to upgrade the host's packages.
          - V(running) upgrades while guests are running, and drains the host afterwards if it needs
            a reboot.
          - V(drained) drains the host first if there is anything to upgrade.
          - V(never) upgrades no packages. The host is still drained and rebooted if it needs a reboot.
        type: str
        choices: [running, drained, never]
        default: running
      blixard_upgrade_tasks:
        description:
          - Task file that replaces the apt upgrade, for packages that are installed by other means.
            The tasks run on every host in every run.
        type: str
        default: ""
      blixard_debian_release:
        description:
          - V(13) upgrades the hosts that run Debian 12 to Debian 13, one host at a time. Each of
            them is drained first, and rebooted afterwards. Blixard must be installed from its
            Debian package.
        type: str
        choices: ["", "13"]
        default: ""
        version_added: 0.17.0
      blixard_migrate_outdated:
        description:
          - Drain a host whose guests started before its QEMU was updated, so that they continue in
            the updated QEMU. The host is not rebooted for this.
        type: bool
        default: true
        version_added: 0.17.0
      blixard_reboot_reason:
        description:
          - Why the host needs a reboot, or an empty string if it does not. By default, the role
            detects this.
          - Detection covers C(/run/reboot-required), a newer kernel, new microcode, a rebuilt initramfs,
            and replaced libraries that services or guests still use.
          - A resumed run skips the reboots that the interrupted or failed run has done for the same reason.
        type: str
      blixard_reboot_check_tasks:
        description: >-
          Task file that replaces the reboot detection. The tasks must set the fact
          C(blixard_reboot_reason).
        type: str
        default: ""
      blixard_most_uptime_hours:
        description:
          - Also reboot a host whose uptime exceeds this many hours. V(0) means no limit. V(1)
            reboots all hosts, and lets a resumed run skip the hosts that the interrupted run has
            just rebooted.
        type: float
        default: 0
      blixard_before_tasks:
        description: >-
          Task file to run on a host before it is drained, for example to notify a monitoring
          system.
        type: str
        default: ""
      blixard_drained_tasks:
        description: Task file to run while the host is drained, for example to update its firmware.
        type: str
        default: ""
      blixard_after_tasks:
        description:
          - Task file to run when the host is back, before it accepts VMs. If a task fails, the host
            stays cordoned.
        type: str
        default: ""
      blixard_task_timeout:
        description: Timeout in seconds for each task in the custom task files, and for the package upgrade.
        type: int
        default: 3600
      blixard_unmovable:
        description:
          - How to handle a VM that cannot migrate because it uses a host device or because no other
            node can host it.
          - V(refuse) stops the run before any host is changed, and lists each such VM.
          - V(shut_down) shuts the VM down for the reboot or the QEMU update, and starts it when the host is back.
          - V(leave) keeps the VM on the host, which shuts it down during the reboot.
        type: str
        choices: [refuse, shut_down, leave]
        default: refuse
      blixard_moves_at_once:
        description: >-
          Maximum number of concurrent migrations. V(0) means as many as the nodes' settings allow.
        type: int
        default: 0
      blixard_drain_timeout:
        description: >-
          Timeout in seconds for draining a host. After a timeout, the host accepts VMs again and
          the run stops. With V(0), the run waits for up to a week while the drain makes progress.
        type: int
        default: 0
      blixard_expendable_guests:
        description:
          - Names of guests that Blixard does not manage and that may go down with their host. Any
            other unmanaged guest stops the run before a host is changed.
        type: list
        elements: str
        default: []
      blixard_reboot_command:
        description: Command that reboots the host. An empty string uses the host's default command.
        type: str
        default: ""
      blixard_boot_time_command:
        description: Command whose output changes with every boot.
        type: str
        default: cat /proc/sys/kernel/random/boot_id
      blixard_reboot_test_command:
        description: Command that must succeed before the host is considered booted.
        type: str
        default: whoami
      blixard_reboot_timeout:
        description: Seconds to wait for the host to come back after a reboot.
        type: int
        default: 900
      blixard_steering_host:
        description:
          - The host that runs Ansible, if it is one of the hosts in the play. An empty string
            detects it automatically.
          - This host is processed last and reboots after the run has ended. The next run returns it
            to service.
        type: str
        default: ""
      blixard_health_timeout:
        description:
          - Seconds to wait until the node has caught up with the cluster, its hypervisor
            responds, and the host is as healthy as before its turn.
          - After a timeout, the run stops and reports the unmet condition.
        type: int
        default: 600
      blixard_recovery_timeout:
        description:
          - Seconds to wait after a host's turn until replicas and high availability have recovered.
        type: int
        default: 1800
        version_added: 0.18.0
      blixard_accept:
        description:
          - Differences that do not stop the run, as the report names them, such as V(pool/nas).
          - V(canary/NETWORK) omits a network from the canary.
          - With V(kernel/VERSION), that kernel is no reason for a reboot, and a host need not boot it.
          - V(microcode), V(initramfs) and V(libraries) turn off these reasons for a reboot.
          - With V(update/PACKAGE), a waiting update of that package does not fail the run. The report still names it.
        type: list
        elements: str
        default: []
        version_added: 0.18.0
      blixard_canary:
        description:
          - Test each changed host with small temporary guests, before the host accepts VMs.
        type: bool
        default: false
        version_added: 0.18.0
      blixard_check_host:
        description:
          - Check the packages, the initramfs and C(/boot) before a reboot, and compare the host's links, software RAID
            arrays and failed units with its baseline.
        type: bool
        default: true
        version_added: 0.19.0
      blixard_soak_time:
        description:
          - Seconds to wait after the first host or batch has its VMs back, so that a late fault stops the run
            before the second host.
        type: int
        default: 0
        version_added: 0.19.0
      blixard_approved_hosts:
        description:
          - The only hosts that the run may change. If another host needs maintenance, the run reports that and fails at
            its end. By default, the run may change all hosts.
          - Check mode provides the hosts of its plan as an artifact of this name.
        type: list
        elements: str
        version_added: 0.19.0
      blixard_baseline_directory:
        description:
          - Directory on the host for its health baseline and its record of the patch night. It must survive a reboot.
        type: str
        default: /var/lib
        version_added: 0.18.0
      blixard_doctor_command:
        description:
          - Command that prints the findings about the host's software. An empty list omits them from the comparison.
        type: list
        elements: str
        default: [blixard, doctor, --no-probe, --output, json]
        version_added: 0.18.0
      blixard_guests_command:
        description: >-
          Command that lists the running guests, with the UUID and the name of one guest per line.
        type: list
        elements: str
        default: [virsh, --connect, qemu:///system, list, --uuid, --name]
      blixard_return:
        description:
          - Which VMs migrate back to a host when it returns to service.
          - V(all) selects the VMs that the drain migrated away, so that the run leaves the VMs where it found them.
            V(pinned) selects only the VMs that were explicitly placed on the host. With V(none), no VM migrates back.
          - A VM that cannot migrate back keeps running on its current node, and is listed in the
            report.
        type: str
        choices: [pinned, all, none]
        default: all
      blixard_return_timeout:
        description: >-
          Timeout in seconds for migrating VMs back. VMs that have not migrated by then stay on
          their current nodes. With V(0), the run waits for up to a week while the migrations make
          progress.
        type: int
        default: 0
      blixard_report:
        description:
          - Path of a file on the controller to write the JSON report to. AWX jobs provide the
            report as the artifact C(blixard_rolling).
          - The directory must exist. Check mode writes no file.
        type: str
        default: ""
      blixard_report_hours:
        description:
          - The report includes the work of earlier runs for this many hours after their last change.
          - It includes the work of an unfinished night regardless of its age.
        type: float
        default: 12
