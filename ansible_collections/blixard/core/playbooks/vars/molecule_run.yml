---
# The SSH key identifies a Molecule run: its checksum is the run's ID, and its comment is the scenario's directory.
run_key_file: "{{ molecule_ephemeral_directory }}/blixard_key"
run_public_key: "{{ lookup('ansible.builtin.file', run_key_file ~ '.pub') }}"
run_id: "r{{ (run_public_key | hash('sha256'))[:9] }}"
run_owner: "{{ run_public_key.split(' ', 2)[2] }}"
# Molecule derives its ephemeral directory from the project's name, so two checkouts of a role get the same directory.
run_foreign_message: >-
  The scenario in {{ run_owner }} uses the directory {{ molecule_ephemeral_directory }}.
  Give this job its own directory: export MOLECULE_EPHEMERAL_DIRECTORY=$(mktemp -d)
