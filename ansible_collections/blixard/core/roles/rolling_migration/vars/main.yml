---
# Its name in the cluster.
blixard_member: >-
  {{ (blixard_settings | default({})).node.name | default(ansible_facts.hostname | default(inventory_hostname_short)) }}

# Why a node takes no VMs that this role has emptied. A run that is started again knows it by that.
blixard_mark: rolling migration

# Whether the controller is this host, or runs in a container there.
blixard_last_words_seconds: 60
blixard_steers: >-
  {{ blixard_steering_host == inventory_hostname if blixard_steering_host | length > 0
     else blixard_boot.stdout | default('') == lookup('file', '/proc/sys/kernel/random/boot_id', errors='ignore') }}

# What the cluster says of this host.
blixard_record: "{{ blixard_own.nodes | default([]) | first | default({}) }}"

# A run that ended half-way has left it so; or a person has taken it out, and it stays out.
blixard_is_out: "{{ blixard_record.state | default('active') != 'active' }}"
blixard_left: "{{ blixard_is_out and blixard_record.reason == blixard_mark }}"
blixard_taken_out: "{{ blixard_is_out and blixard_record.reason != blixard_mark }}"

# Guests on this host: each line is a UUID and a name.
blixard_running: "{{ blixard_guests.stdout_lines | default([]) | map('trim') | select | map('split', ' ', 1) }}"
blixard_foreign: >-
  {{ blixard_running
     | rejectattr(0, 'in', (blixard_elsewhere | default(blixard_vms)).vms | default([]) | map(attribute='uuid') | list)
     | map('last') | map('trim') | reject('in', blixard_expendable_guests) }}

# The packages that an upgrade would bring.
blixard_due: >-
  {{ blixard_simulated.stdout_lines | default([]) | select('match', 'Inst ')
     | map('regex_replace', '^Inst (\S+).*$', '\1') }}
blixard_to_upgrade: >-
  {{ blixard_upgrade != 'never' and (blixard_due | length > 0 or blixard_upgrade_tasks | length > 0) }}

# Who looks whether it needs a reboot.
blixard_check_file: >-
  {{ blixard_reboot_check_tasks | realpath if blixard_reboot_check_tasks | length > 0 else 'why_default.yml' }}

# What speaks against a run, where it is bad.
blixard_checks:
  - bad: "{{ blixard_own.unreachable | default(false) }}"
    says: "it does not answer: {{ blixard_own.msg | default('') }}"
  - bad: "{{ blixard_own.nodes is not defined and not blixard_own.unreachable | default(false) }}"
    says: "its daemon does not answer: {{ blixard_own.msg | default('') }}"
  - bad: "{{ blixard_own.nodes is defined and blixard_record | length == 0 }}"
    says: "the cluster has no node {{ blixard_member }}: give its name there as blixard_settings.node.name"
  - bad: "{{ blixard_guests.rc | default(0) != 0 }}"
    says: "its hypervisor does not answer: {{ blixard_guests.stderr | default('') }}"
  - bad: "{{ blixard_foreign | length > 0 }}"
    says: >-
      guests run there that are not Blixard's: {{ blixard_foreign | join(', ') }}. Shut them down, or name them in
      blixard_expendable_guests
  - bad: "{{ 'cache_updated' not in blixard_lists | default({'cache_updated': false}) and not ansible_check_mode }}"
    says: "its lists of packages cannot be read: {{ blixard_lists.msg | default('') }}"
  - bad: "{{ blixard_simulated.rc | default(0) != 0 }}"
    says: "its packages cannot be upgraded: {{ blixard_simulated.stderr | default('') }}"
  # While a host that was left half-way is out, the others may have no room yet: each is asked again in its turn.
  - bad: "{{ blixard_plan.error is defined and (blixard_left or blixard_expected | length == 0) }}"
    says: "{{ blixard_plan.error.message | default('') }}"

# Of the run as a whole.
blixard_voters: "{{ blixard_cluster.nodes | default([]) | selectattr('member.votes') | map(attribute='name') }}"
blixard_silent: >-
  {{ blixard_cluster.nodes | default([]) | selectattr('member.votes') | selectattr('member.state', 'eq', 'unreachable')
     | map(attribute='name') }}
blixard_votes_due: >-
  {{ not blixard_without_majority
     and blixard_works | selectattr('due') | selectattr('node', 'in', blixard_voters) | length > 0 }}
blixard_files: >-
  {{ [blixard_upgrade_tasks, blixard_reboot_check_tasks, blixard_before_tasks, blixard_drained_tasks,
      blixard_after_tasks] | select | map('realpath') }}
blixard_run_checks:
  - bad: "{{ ansible_play_hosts | length < ansible_play_hosts_all | length }}"
    says: "hosts that did not answer: {{ ansible_play_hosts_all | difference(ansible_play_hosts) | join(', ') }}"
  - bad: "{{ ansible_play_batch | length < ansible_play_hosts | length }}"
    says: "the play has serial, and this role has to see all hosts: say blixard_at_once instead"
  - bad: "{{ blixard_files | reject('file') | length > 0 }}"
    says: "files that are not there: {{ blixard_files | reject('file') | join(', ') }}"
  - bad: "{{ blixard_votes_due and blixard_voters | length < 3 }}"
    says: >-
      the cluster decides nothing while one of its {{ blixard_voters | length }} voters is away: add members, or accept
      that with blixard_without_majority
  - bad: "{{ blixard_votes_due and blixard_cluster.can_miss | default(1) == 0 and blixard_silent | length > 0 }}"
    says: "the cluster can miss no other voter while these do not answer: {{ blixard_silent | join(', ') }}"

# Of all hosts.
blixard_works: "{{ ansible_play_hosts | map('extract', hostvars, 'blixard_work') }}"
blixard_objections: >-
  {{ blixard_run_checks | selectattr('bad') | map(attribute='says') | list
     + ansible_play_hosts | map('extract', hostvars, 'blixard_against') | flatten }}

# Nodes that an earlier run has emptied, and hosts that can tell.
blixard_expected: >-
  {{ blixard_cluster.nodes | default([]) | selectattr('reason', 'eq', blixard_mark) | map(attribute='name') }}
blixard_answering: >-
  {{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'blixard_own'))
     | selectattr('1.nodes', 'defined') | map('first') }}

# Guests that a reboot would end. Who leaves VMs to the host by name has accepted it for them.
blixard_left_there: "{{ blixard_vms.vms | map(attribute='uuid') if blixard_unmovable == 'leave' else [] }}"
blixard_still_on: >-
  {{ blixard_running | rejectattr(0, 'in', blixard_left_there | list) | map('last') | map('trim')
     | reject('in', blixard_expendable_guests) }}

# The voters among the hosts whose turn it is.
blixard_voters_of_turn: >-
  {{ blixard_works | selectattr('host', 'in', blixard_turn) | map(attribute='node') | select('in', blixard_voters) }}

# The hosts whose turn it is that run a member of etcd, set up by the role blixard.core.etcd.
blixard_etcd_of_turn: >-
  {{ blixard_turn | zip(blixard_turn | map('extract', hostvars, 'blixard_runs_etcd')) | selectattr(1) | map('first') }}

# What became of a host that failed.
blixard_stands: >-
  {{ 'It takes VMs again.' if blixard_reverted.node.state | default('') == 'active'
     else 'It takes no VMs, as before.' if blixard_taken_out
     else 'It takes no VMs until: blixard node uncordon ' ~ blixard_member }}

# What became of this host, for the report.
blixard_became:
  host: "{{ inventory_hostname }}"
  node: "{{ blixard_member }}"
  result: >-
    {{ 'failed' if blixard_failure else 'reboots' if blixard_reboots else 'done' if blixard_done
       else 'not reached' if blixard_work.due else 'nothing to do' }}
  why: "{{ blixard_why | default([]) }}"
  packages: "{{ blixard_due if blixard_upgraded | default({}) is changed else [] }}"
  drain: "{{ blixard_drained.operation | default(none) }}"
  rebooted: "{{ blixard_rebooted.rebooted | default(false) }}"
  resumed: "{{ blixard_work.left }}"
  reboot_seconds: "{{ blixard_rebooted.elapsed | default(0) }}"
  return: "{{ blixard_returned.operation | default(none) }}"
  notes: "{{ blixard_returned.warnings | default([]) }}"
  message: >-
    {{ blixard_failure ~ '. ' ~ blixard_stands if blixard_failure
       else 'the run was steered from it, so it reboots in a minute. Start the run again then: it gives the host back
       to the cluster' if blixard_reboots else '' }}

# Of all hosts. One that was lost on the way can say nothing itself.
blixard_lost: "{{ ansible_play_hosts_all | difference(ansible_play_hosts) }}"
blixard_outcomes: >-
  {{ ansible_play_hosts | map('extract', hostvars, 'blixard_outcome') | list
     + blixard_lost | map('extract', hostvars, 'blixard_loss') | list }}
