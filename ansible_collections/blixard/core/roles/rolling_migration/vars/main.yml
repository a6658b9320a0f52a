---
# Name of the node in the cluster. The host name stands in while the daemon does not respond.
blixard_member: >-
  {{ (blixard_settings | default({})).node.name | default('') or blixard_named.stdout | default('')
     or ansible_facts.hostname | default(inventory_hostname_short) | lower }}

# Each task sets this itself, so that the operator's custom tasks keep their environment.
blixard_host_environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"

# The drain reason that this role sets. A resumed run uses it to recognize the nodes that it
# drained.
blixard_mark: rolling migration

# If Ansible runs on this host, or in a container on it, the reboot is delayed until the run has
# ended.
blixard_last_words_seconds: 60
blixard_steers: >-
  {{ blixard_steering_host == inventory_hostname if blixard_steering_host | length > 0
     else blixard_boot.stdout | default('') == lookup('file', '/proc/sys/kernel/random/boot_id', errors='ignore') }}

# This host's node record.
blixard_record: "{{ blixard_own.nodes | default([]) | first | default({}) }}"
blixard_has_guests: "{{ not blixard_record.member.witness | default(false) }}"

# A node is out of service because of an interrupted run, or because an operator cordoned it. In the
# second case it stays cordoned.
blixard_is_out: "{{ blixard_record.state | default('active') != 'active' }}"
blixard_left: "{{ blixard_is_out and blixard_record.reason == blixard_mark }}"
blixard_taken_out: "{{ blixard_is_out and blixard_record.reason != blixard_mark }}"

# Guests on this host: each line is a UUID and a name.
blixard_running: "{{ blixard_guests.stdout_lines | default([]) | map('trim') | select | map('split', ' ', 1) }}"
blixard_foreign: >-
  {{ blixard_running
     | rejectattr(0, 'in', (blixard_elsewhere | default(blixard_vms)).vms | default([]) | map(attribute='uuid') | list)
     | map('last') | map('trim') | reject('in', blixard_expendable_guests | blixard.core.as_list) }}

blixard_boot_directory: /boot
blixard_packages_script: [sh, -c, "{{ lookup('ansible.builtin.file', 'packages.sh') }}", packages.sh]
blixard_packages_arguments: "{{ [blixard_boot_directory] + blixard_accepted }}"

# The packages that have an upgrade, or whose installation is unfinished.
blixard_due: >-
  {{ blixard_simulated.stdout_lines | default([]) | select('match', '(Inst|Conf) ')
     | map('regex_replace', '^\S+ ([^\s:]+).*$', '\1') | unique | list }}
blixard_to_upgrade: >-
  {{ blixard_upgrade != 'never' and (blixard_due | length > 0 or blixard_upgrade_tasks | length > 0)
     and not blixard_changes_release }}

blixard_has_work: >-
  {{ (blixard_why | default([]) + blixard_to_renew) | length > 0 or blixard_to_upgrade or blixard_left
     or blixard_has_baseline }}
blixard_is_approved: >-
  {{ inventory_hostname
     in blixard_approved_hosts | default([inventory_hostname]) | blixard.core.as_list | map('string') | list }}

# The VMs that run in an outdated QEMU, and those of them that a drain gives a new process.
blixard_qemu_runtime_directory: /run/libvirt/qemu
blixard_in_old_qemu: >-
  {{ blixard_present.vms | default([]) | selectattr('uuid', 'in', blixard_old_processes.stdout_lines | default([]))
     | map(attribute='spec.name') | list }}
blixard_staying: >-
  {{ (blixard_drained | default(blixard_plan) | default({})).operation.steps | default([])
     | selectattr('way', 'eq', 'leave') | map(attribute='name') | list }}
blixard_to_renew: "{{ blixard_in_old_qemu | reject('in', blixard_staying) | list }}"

# The upgrade from Debian 12 to 13.
blixard_release: >-
  {{ ansible_facts.distribution | default('') }} {{ ansible_facts.distribution_major_version | default('') }}
blixard_release_marker: /etc/ansible/facts.d/blixard_release_upgrade.fact
blixard_release_unfinished: "{{ 'blixard_release_upgrade' in ansible_local | default({}) }}"
# No drain plan reveals these VMs while all hosts still have the same QEMU.
blixard_hyperv_specs: >-
  {{ blixard_vms.vms | default([]) | selectattr('status.state', 'in', ['running', 'paused']) | map(attribute='spec')
     | selectattr('hyperv', 'true') | list
     if blixard_changes_release | default(false) and blixard_unmovable == 'refuse' else [] }}
blixard_tied_to_release: >-
  {{ (blixard_hyperv_specs | selectattr('vcpus', 'gt', 1) | list
      + blixard_hyperv_specs | selectattr('max_vcpus') | selectattr('max_vcpus', 'gt', 1) | list)
     | map(attribute='name') | unique | list }}

# The health of the host before its turn. The file exists until the host has passed the last comparison of a run.
blixard_baseline_file: "{{ blixard_baseline_directory }}/blixard-baseline-{{ blixard_member }}.json"
blixard_has_baseline: "{{ blixard_stored_baseline.stdout | default('') | length > 0 }}"
blixard_baseline: >-
  {{ blixard_stored_baseline.stdout | from_json if blixard_has_baseline else blixard_health_before.health }}
blixard_findings: "{{ blixard_doctor.stdout | default('[]', true) | from_json }}"
blixard_accepted: "{{ blixard_accept | blixard.core.as_list }}"
blixard_accept_advice: >-
  If this is intended, run the playbook with
  -e blixard_accept={{ (blixard_accepted + blixard_compared.regressions | map(attribute='id') | list) | join(',') }}

# The hosts that have passed their checks in this run, and the faults that later turns have found on other hosts.
blixard_passed_hosts: >-
  {{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'blixard_done')) | selectattr(1)
     | map('first') | list }}
blixard_known_faults: >-
  {{ ansible_play_hosts | map('extract', hostvars) | map(attribute='blixard_faults_of_others', default={})
     | list | combine }}
blixard_late_fault: >-
  {{ blixard_known_faults[inventory_hostname] if inventory_hostname in blixard_known_faults
     else '' if blixard_last_compared is skipped
     else ([blixard_last_compared] | blixard.core.rolling_faults([inventory_hostname], blixard_accepted)).values()
       | join }}

# The nodes with which the canary has failed, although it has passed with others. A node outside the play
# keeps its name.
blixard_suspect_hosts: >-
  {{ blixard_works | selectattr('node', 'in', blixard_suspects) | map(attribute='host') | list
     + blixard_suspects | difference(blixard_works | map(attribute='node') | list) }}
blixard_suspicion: >-
  {{ blixard_suspects | join(' or ') }} is probably faulty, because {{ blixard_member }} passes the canary only with
  other nodes. At first, {{ blixard_canary_failure }}

# A reason that has outlasted the reboot, and its ID for blixard_accept. The boot resets /run and the uptime, so only
# the default detection's reasons about the kernel can be old.
blixard_remaining_reason: >-
  {{ ([blixard_reboot_reason] | intersect(blixard_why) if blixard_reboot_check_tasks | length > 0
      else blixard_reasons.stdout_lines | select('match', '(kernel|needrestart) ')) | join }}
blixard_remaining_id: >-
  {{ 'reboot-reason' if blixard_reboot_check_tasks | length > 0
     else 'kernel/' ~ (blixard_remaining_reason | regex_replace('^kernel ', '')).split() | first }}

blixard_detects_reasons: "{{ blixard_reboot_reason is not defined or blixard_reboot_check_tasks | length > 0 }}"

# The task file that detects whether the host needs a reboot.
blixard_check_file: >-
  {{ blixard_reboot_check_tasks | realpath if blixard_reboot_check_tasks | length > 0 else 'why_default.yml' }}

# Preflight checks for each host. The run fails with each message whose condition is true.
blixard_checks:
  - failed: "{{ blixard_own.unreachable | default(false) }}"
    message: "the host is unreachable: {{ blixard_own.msg | default('') }}"
  - failed: "{{ blixard_own.nodes is not defined and not blixard_own.unreachable | default(false) }}"
    message: "the daemon does not respond: {{ blixard_own.msg | default('') }}"
  - failed: "{{ blixard_own.nodes is defined and blixard_record | length == 0 }}"
    message: "the cluster has no node {{ blixard_member }}: set blixard_settings.node.name to its node name"
  - failed: "{{ blixard_still_running.stdout | default('') | length > 0 }}"
    message: >-
      an earlier run has left commands running, from {{ blixard_still_running.stdout | default('') }}. Wait until they
      have ended. If a reboot may interrupt them, delete {{ blixard_tasks_record }} on the host
  - failed: "{{ blixard_guests.rc | default(0) != 0 }}"
    message: "the hypervisor does not respond: {{ blixard_guests.stderr | default('') }}"
  - failed: "{{ blixard_foreign | length > 0 }}"
    message: >-
      guests that Blixard does not manage are running: {{ blixard_foreign | join(', ') }}. Shut them down, or list
      them in blixard_expendable_guests
  - failed: "{{ 'cache_updated' not in blixard_lists | default({'cache_updated': false}) and not ansible_check_mode }}"
    message: "the package lists cannot be updated: {{ blixard_lists.msg | default('') }}"
  - failed: "{{ blixard_simulated.rc | default(0) != 0 }}"
    message: >-
      the packages cannot be upgraded:
      {{ blixard_simulated.stdout | default('') | trim if blixard_changes_release | default(false) else ''
      }}{{ blixard_simulated.stderr | default('') }}
  - failed: >-
      {{ blixard_debian_release is truthy and blixard_own.nodes is defined
         and blixard_release not in ['Debian 12', 'Debian 13'] }}
    message: "blixard_debian_release needs Debian 12 or 13, and the host runs {{ blixard_release }}"
  - failed: "{{ blixard_changes_release | default(false) and blixard_steers }}"
    message: "the upgrade to Debian 13 would replace the Python in which Ansible runs: use another controller"
  - failed: "{{ blixard_tied_to_release | length > 0 }}"
    message: >-
      VMs with hyperv and several vCPUs cannot be live-migrated to Debian 13:
      {{ blixard_tied_to_release | join(', ') }}. Stop them, or set blixard_unmovable=shut_down
  - failed: "{{ not blixard_is_approved and (blixard_left or blixard_has_baseline) }}"
    message: "another run has left this host unfinished, and the approved plan omits it: make a new plan"
  # While an interrupted run has left a host drained, the other nodes may lack capacity. Each drain
  # is checked again when its batch starts.
  - failed: "{{ blixard_plan.error is defined and (blixard_left or blixard_expected | length == 0) }}"
    message: "{{ blixard_plan.error.message | default('') }}"

# Preflight checks for the run as a whole.
blixard_voters: "{{ blixard_cluster.nodes | default([]) | selectattr('member.votes') | map(attribute='name') }}"
blixard_silent: >-
  {{ blixard_cluster.nodes | default([]) | selectattr('member.votes') | selectattr('member.state', 'eq', 'unreachable')
     | map(attribute='name') }}
blixard_votes_due: >-
  {{ not blixard_without_majority | bool
     and blixard_works | selectattr('due') | selectattr('node', 'in', blixard_voters) | length > 0 }}
blixard_files: >-
  {{ [blixard_upgrade_tasks, blixard_reboot_check_tasks, blixard_before_tasks, blixard_drained_tasks,
      blixard_after_tasks] | select | map('realpath') }}
blixard_run_checks:
  - failed: "{{ ansible_play_hosts | length < ansible_play_hosts_all | length }}"
    message: "unreachable hosts: {{ ansible_play_hosts_all | difference(ansible_play_hosts) | join(', ') }}"
  - failed: "{{ ansible_play_batch | length < ansible_play_hosts | length }}"
    message: "the play uses serial, but this role needs all hosts at once: use blixard_at_once instead"
  - failed: "{{ blixard_files | reject('file') | length > 0 }}"
    message: "missing task files: {{ blixard_files | reject('file') | join(', ') }}"
  - failed: "{{ blixard_votes_due and blixard_voters | length < 3 }}"
    message: >-
      the cluster loses quorum while one of its {{ blixard_voters | length }} voters is down: add voters, or accept
      this with blixard_without_majority
  - failed: "{{ blixard_votes_due and blixard_cluster.can_miss | default(1) == 0 and blixard_silent | length > 0 }}"
    message: "the cluster cannot lose another voter while these are unreachable: {{ blixard_silent | join(', ') }}"

# The work and the failed checks of all hosts.
blixard_works: "{{ ansible_play_hosts | map('extract', hostvars, 'blixard_work') }}"
blixard_objections: >-
  {{ blixard_run_checks | selectattr('failed') | map(attribute='message') | list
     + ansible_play_hosts | map('extract', hostvars, 'blixard_against') | flatten }}

# The nodes that an earlier run has drained, and the hosts whose daemons respond.
blixard_expected: >-
  {{ blixard_cluster.nodes | default([]) | selectattr('reason', 'eq', blixard_mark) | map(attribute='name') }}
blixard_answering: >-
  {{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'blixard_own'))
     | selectattr('1.nodes', 'defined') | map('first') }}

# The guests that a reboot would stop. With blixard_unmovable=leave, the operator has accepted this
# for the node's VMs.
blixard_left_there: "{{ blixard_vms.vms | map(attribute='uuid') if blixard_unmovable == 'leave' else [] }}"
blixard_still_on: >-
  {{ blixard_running | rejectattr(0, 'in', blixard_left_there | list) | map('last') | map('trim')
     | reject('in', blixard_expendable_guests | blixard.core.as_list) }}

# The nodes in the current batch.
blixard_nodes_of_turn: "{{ blixard_works | selectattr('host', 'in', blixard_turn) | map(attribute='node') }}"

# Check mode takes no lock.
blixard_holds_lock: "{{ blixard_run_lock.lock | default(none) is truthy }}"
blixard_lost_lock: "{{ blixard_step_lock.error.reason | default('') is match('maintenance_lock') }}"
blixard_borrows_lock: "{{ blixard_holds_lock and not blixard_run_lock.acquired }}"

# Commands that outlive their task: see tasks/tracked.yml. A host is busy if it was lost during such
# tasks, or if they have failed and left a process running.
blixard_tasks_record: "{{ blixard_baseline_directory }}/blixard-tasks-{{ blixard_member }}"
blixard_unfinished_command:
  - sh
  - -c
  - "{{ lookup('ansible.builtin.file', 'unfinished_tasks.sh') }}"
  - unfinished_tasks.sh
  - "{{ blixard_tasks_record }}"
blixard_busy_tasks: >-
  {{ dict(blixard_lost | zip(blixard_lost | map('extract', hostvars)
                             | map(attribute='blixard_tracking.stdout', default='')
                             | map('regex_replace', ' [^ ]+$', ''))
          | selectattr(1) | list
          + ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars)
                                     | map(attribute='blixard_left_running.stdout', default=''))
          | selectattr(1) | list) }}
blixard_busy_hosts: "{{ blixard_busy_tasks | list }}"
blixard_kept_by: >-
  {{ ansible_play_hosts | map('extract', hostvars) | map(attribute='blixard_kept_lock.lock.owner', default='')
     | select | first | default('') }}
blixard_busy_notes: >-
  {{ blixard_busy_tasks.items() | map('join', ' may still be running a command of ')
     | map('regex_replace', '$', '. Do not reboot the host until the command has ended.') | list
     + (["The maintenance lock stays held. Afterwards, run 'blixard node lock release %s', and then the playbook."
         % blixard_kept_by] if blixard_kept_by else []) }}

# The hosts in the current batch that run an etcd member set up by the role blixard.core.etcd.
blixard_etcd_of_turn: >-
  {{ blixard_turn | zip(blixard_turn | map('extract', hostvars, 'blixard_runs_etcd')) | selectattr(1) | map('first') }}
blixard_checks_etcd: "{{ inventory_hostname in blixard_etcd_of_turn and not blixard_without_majority | bool }}"
blixard_etcd_spare_command:
  - /usr/local/sbin/blixard-etcd
  - spare
  - "{{ blixard_etcd_of_turn | length }}"
  - "{{ blixard_health_timeout }}"

# The Ceph daemons of the current batch. The unit of osd.3 is ceph-osd@3, or ceph-FSID@osd.3 with cephadm.
blixard_ceph_daemons: >-
  {{ blixard_turn | map('extract', hostvars) | map(attribute='blixard_ceph_units.stdout', default='') | join(' ')
     | regex_findall('ceph-(?:[0-9a-f-]{36}@)?(mon|mds|osd)[@.]([^ ]+)[.]service') | map('join', '.') | unique | list }}
blixard_checks_ceph: "{{ blixard_wait_for_ceph | bool and blixard_ceph_daemons | length > 0 }}"
blixard_ceph_script: [sh, -c, "{{ lookup('ansible.builtin.file', 'ceph_may_stop.sh') }}", ceph_may_stop.sh]
blixard_ceph_arguments: "{{ [blixard_ceph_command] + blixard_ceph_daemons }}"

# Ansible also returns `rebooted` after it has given up waiting for the host.
blixard_stays_down: "{{ blixard_rebooted.rebooted | default(false) and blixard_rebooted.failed | default(false) }}"

# The scheduling state of a host that failed. An uncordon would erase the mark by which a run resumes.
blixard_stands: >-
  {{ 'The host is the witness and has no VMs.' if not blixard_has_guests
     else 'The node is left as it is: run the playbook again when the lock is free' if blixard_lost_lock
     else 'The node is active again.'
       if 'active' in [blixard_reverted.node.state | default(''), blixard_returned.node.state | default('')]
          and not blixard_failed_late | default(false)
     else 'The node stays cordoned, as it was before the run.' if blixard_taken_out
     else 'The node stays cordoned: repair the cause, and run the playbook again' }}

# This host's result, for the report.
blixard_became:
  host: "{{ inventory_hostname }}"
  node: "{{ blixard_member }}"
  result: >-
    {{ ('done' if blixard_done else 'stopped')
         if blixard_faults_of_others is defined and not blixard_failed_late | default(false)
       else 'failed' if blixard_failure else 'reboots' if blixard_reboots else 'done' if blixard_done
       else 'not approved' if blixard_work.unapproved
       else 'not reached' if blixard_work.due else 'nothing to do' }}
  why: "{{ blixard_why | default([]) }}"
  outdated: "{{ blixard_to_renew }}"
  still_outdated: "{{ [] if blixard_why | default([]) else blixard_in_old_qemu | intersect(blixard_staying) }}"
  packages: "{{ blixard_due if blixard_upgraded | default({}) is changed else [] }}"
  drain: "{{ blixard_drained.operation | default(none) }}"
  rebooted: "{{ blixard_rebooted.rebooted | default(false) and not blixard_stays_down }}"
  resumed: "{{ blixard_work.left }}"
  reboot_seconds: "{{ 0 if blixard_stays_down else blixard_rebooted.elapsed | default(0) }}"
  return: "{{ blixard_returned.operation | default(none) }}"
  notes: "{{ blixard_returned.warnings | default([]) }}"
  message: >-
    {{ 'the host did not come back from its reboot (' ~ blixard_rebooted.msg | default('')
       ~ '). Repair the host, and run the playbook again' if blixard_stays_down
       else blixard_failure ~ '. ' ~ blixard_stands if blixard_failure
       else 'the host needs maintenance, but the approved plan omits it. Make a new plan' if blixard_work.unapproved
       else 'Ansible runs on this host, so the host reboots in a minute if the quorum still allows it. '
            ~ 'Run the playbook again afterwards to return the host to service' if blixard_reboots else '' }}

# The results of all hosts. A host that became unreachable cannot record its own result.
blixard_lost: "{{ ansible_play_hosts_all | difference(ansible_play_hosts) }}"
blixard_outcomes: >-
  {{ ansible_play_hosts | map('extract', hostvars, 'blixard_outcome') | list
     + blixard_lost | map('extract', hostvars, 'blixard_loss') | list }}
