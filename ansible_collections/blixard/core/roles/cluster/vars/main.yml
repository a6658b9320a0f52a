---
# This host's node name, and the cluster status that the host reports.
blixard_member: >-
  {{ blixard_named.stdout | default('') or blixard_surveyed_name
     or (blixard_settings | default({})).node.name | default('') or ansible_facts.hostname | lower }}
# The start of the CLI is the slowest step on an unchanged host, whose name the role node has already read.
blixard_surveyed_name: "{{ '' if blixard_needs_setup | default(true) | bool else blixard_survey.node | default('') }}"
blixard_is_witness: "{{ blixard_witness | default(false) | bool }}"
blixard_status: "{{ blixard_seen.stdout | from_json }}"

# The hosts and their cluster statuses, including hosts that are not part of this run.
blixard_absent: "{{ blixard_others.results | selectattr('rc', 'defined') | selectattr('rc', 'eq', 0) }}"
blixard_hosts: "{{ ansible_play_hosts + (blixard_absent | map(attribute='item')) }}"
blixard_statuses: >-
  {{ (ansible_play_hosts | map('extract', hostvars, ['blixard_seen', 'stdout'])
      + (blixard_absent | map(attribute='stdout'))) | map('from_json') }}

# Find the first host of the largest cluster. A removed host still reports its former cluster, but
# without a ready leader.
blixard_led: >-
  {{ blixard_statuses | map(attribute='members') | map('selectattr', 'leads')
     | map('selectattr', 'state', 'eq', 'ready') | map('list') | map('length') }}
# A witness that has not joined is a cluster of one too, but no host can join that cluster.
blixard_can_found: >-
  {{ blixard_hosts | map('extract', hostvars) | map(attribute='blixard_witness', default=false) | map('bool')
     | map('ternary', 0, 1) }}
blixard_sizes: >-
  {{ blixard_led | zip(blixard_statuses | map(attribute='members') | map('length'), blixard_can_found) }}
blixard_largest: "{{ blixard_sizes.index(blixard_sizes | max) }}"

# This host's member record in the chosen cluster, if there is one. Member IDs are never reused.
# Before ansible-core 2.19, a templated number becomes a string unless it is inside a list or a mapping.
blixard_own_ids: "{{ blixard_status.members | selectattr('name', 'eq', blixard_member) | map(attribute='id') }}"
blixard_records: "{{ blixard_seed_status.members | selectattr('id', 'eq', blixard_own_ids[0]) }}"

# For a removal: the cluster as seen by this host, and by each host that responded.
blixard_own_view: >-
  {{ {'host': inventory_hostname, 'node': blixard_member, 'id': blixard_own_ids[0] | default(0),
      'size': blixard_status.members | length,
      'has_leader': blixard_status.members | selectattr('leads') | selectattr('state', 'eq', 'ready') | length > 0} }}
blixard_views: "{{ ansible_play_hosts | map('extract', hostvars, 'blixard_view') | select }}"

# A node cannot remove itself. The largest cluster comes first: a host that has not joined is a cluster of one.
blixard_removers: >-
  {{ blixard_views | selectattr('has_leader') | rejectattr('node', 'eq', blixard_remove)
     | sort(attribute='size', reverse=true) }}
blixard_names: "{{ (blixard_status.members + blixard_listed.nodes) | map(attribute='name') | unique }}"
blixard_leaving: >-
  {{ blixard_status.members | selectattr('name', 'eq', blixard_remove) | first
     | default({'id': none, 'state': 'unreachable'}) }}

# Whether the role blixard.core.etcd has set this host up.
blixard_has_etcd: "{{ 'blixard_etcd' in blixard_reached.ansible_facts.ansible_local | default({}) }}"
