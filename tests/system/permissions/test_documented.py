"""Each sentence of docs/operations/access-control.md has a test that fails if it is not true.

The same holds for the section "Rules in detail" of docs/design/access-control.md.
For a new sentence, add a phrase that occurs only in that sentence to PROMISES, with its test.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]

TABLE = "system/permissions/test_decision_table.py::test_all_transports_make_the_expected_decision"
ROLES = "security/test_policy.py::test_exactly_the_roles_of_the_table_hold_a_permission"
OTHER_WAY = (
    "system/permissions/test_actions.py::test_forbid_applies_to_every_call_with_the_same_effect"
)
BACKUP_QUOTA = "backups/test_quota.py::test_backups_are_limited_by_number_and_size"
NAMING = (
    "system/permissions/test_resource_naming.py"
    "::test_a_forbid_applies_however_the_resource_is_named"
)
NOT_SKIPPED = (
    "system/permissions/test_resource_naming.py::test_a_forbidden_backup_is_not_skipped_silently"
)
SPEAKS = "services/access/test_policies.py::test_policies_can_match_labels_nodes_and_the_time"
NO_LIMIT = (
    "services/access/test_policies.py::test_rate_limit_applies_to_tokens_but_not_to_the_unix_socket"
)
SHARED = (
    "services/access/test_tenants.py::"
    "test_tenant_can_export_a_shared_image_and_reapply_it_unchanged"
)
NEWEST = (
    "services/access/test_tenants.py::"
    "test_image_name_without_a_version_never_selects_another_tenants_image"
)
NAMED_TENANT = (
    "services/access/test_tenants.py::test_another_tenants_image_must_be_named_with_its_tenant"
)
SOCKET_TOKEN = "daemon/access/test_socket_tokens.py::test_a_call_has_only_the_rights_of_its_token"
CERTIFICATE = (
    "daemon/access/test_client_certificates.py::"
    "test_certificate_has_the_permissions_of_its_token_until_revoked"
)
FURTHER = "services/access/test_delegation.py::test_created_token_cannot_exceed_its_creator"
OUTLIVES = (
    "services/access/test_delegation.py::test_created_token_outlives_its_creator_and_is_audited"
)
ITS_OWN = (
    "services/access/test_delegation.py::"
    "test_delegated_token_creates_lists_and_revokes_tokens_of_its_tenant"
)
ITS_LOG = (
    "services/access/test_delegation.py::"
    "test_delegated_token_reads_only_the_audit_events_of_its_tenant"
)
GOES = (
    "services/vm/test_tenant_transfer.py"
    "::test_transfer_includes_volumes_and_an_image_that_no_other_vm_uses"
)
EXACTLY = "services/access/test_quotas.py::test_quota_allows_exactly_its_limit"
EXTRA_LIMITS = "services/access/test_quotas.py::test_image_files_and_saved_memory_are_limited"
DEFAULT_QUOTA = (
    "services/access/test_quotas.py::test_tenants_without_a_quota_have_the_default_quota"
)
DRAINS = "services/migration/test_drain.py::test_policies_apply_to_each_vm_of_a_drain"
TUTORIAL = "system/lab/test_tutorial.py::test_every_command_runs"
VM_LIMITS = "services/access/test_vm_limits.py::test_a_new_vm_gets_the_default_or_else_the_maximum"
EXISTING_VM = (
    "services/access/test_vm_limits.py"
    "::test_an_existing_vm_keeps_its_settings_but_its_copies_do_not"
)

PROMISES = {
    "cannot take a VM name": (
        "services/access/test_tenants.py::test_tenant_cannot_take_the_name_of_a_test_guest"
    ),
    "Every call, over any transport": TABLE,
    "As an admin, set a [quota]": TUTORIAL,
    "and sees only its own VMs": TUTORIAL,
    "To withdraw the access": "cli/test_image_token_status.py::test_tokens_are_listed_and_revoked",
    "| `unix:NAME` |": TABLE,
    "| `token:NAME` |": TABLE,
    "| `certificate:NAME` |": CERTIFICATE,
    "| `node:NAME` |": "security/test_policy.py"
    "::test_some_permissions_depend_on_the_authentication_method",
    "all operations in the cluster": ROLES,
    "| `operator` |": ROLES,
    "| `viewer` |": ROLES,
    "as a viewer, and read tokens' records": ROLES,
    "| `metrics` |": ROLES,
    "each valid token has a unique name": "daemon/access/test_tokens.py::"
    "test_token_names_are_unique",
    "closes the token's open consoles": "services/test_sessions.py::"
    "test_session_ends_when_its_token_is_revoked",
    "After 30 days": "state/access/test_token_cleanup.py"
    "::test_api_tokens_are_removed_after_the_retention_period",
    "shows your own role": "services/access/test_allowed.py"
    "::test_whoami_reflects_role_tenants_and_policies",
    "includes only the kinds of": "services/playbook/test_export.py"
    "::test_the_export_reveals_only_what_the_caller_may_list",
    "`Watch` is authorized as": "services/watch/test_stream.py"
    "::test_a_policy_on_a_list_method_applies_to_its_kind",
    "`blixard vm history`": "services/audit/test_vm_history.py"
    "::test_history_is_limited_to_what_the_caller_sees",
    "starts at the transfer": "services/audit/test_vm_history.py"
    "::test_history_is_limited_to_what_the_caller_sees",
    "A limit of 0": "services/access/test_quotas.py"
    "::test_tenants_without_a_quota_have_the_default_quota",
    "A client certificate works like a token": CERTIFICATE,
    "Web pages cannot call": "daemon/access/test_client_certificates.py"
    "::test_web_pages_cannot_use_the_certificate_of_a_browser",
    "belong to a *tenant*": "services/access/test_tenants.py::"
    "test_resources_belong_to_the_tenant_of_their_creator",
    "A tenant exists as soon": "services/access/test_quotas.py"
    "::test_unknown_tenant_gives_a_warning",
    "other resources are reported as not found": "services/access/test_tenants.py"
    "::test_resource_of_another_tenant_looks_like_a_missing_one",
    "Names are unique in the cluster": "services/access/test_tenants.py"
    "::test_name_used_by_another_tenant_is_refused_without_details",
    "A volume can be attached only": "services/access/test_tenants.py"
    "::test_clone_stays_in_its_tenant_and_volumes_do_not_cross_tenants",
    "Images of the tenant `shared`": SHARED,
    "can declare it without changes": SHARED,
    "`--image debian`, without a version": NEWEST,
    "Another tenant's image is refused": NAMED_TENANT,
    "A token also applies on a Unix socket": SOCKET_TOKEN,
    "need no token and may do everything": TABLE,
    "has no cluster-wide permissions": TABLE,
    "In a playbook, use": "collection:test_a_vm_is_moved_to_another_tenant_in_one_call",
    "The guest keeps running": GOES,
    "has open in the guest": "services/test_sessions.py::"
    "test_session_ends_when_its_vm_is_transferred_to_another_tenant",
    "unless you [transfer them too]": "backups/test_tenant_changes.py"
    "::test_backups_can_follow_their_vm",
    "must fit the new tenant's quota": "services/vm/test_tenant_transfer.py"
    "::test_quota_of_the_new_tenant_counts_all_transferred_resources",
    "create, list and revoke tokens": ITS_OWN,
    "cannot have more rights or a later expiry": FURTHER,
    "stays valid when its creator": OUTLIVES,
    "A policy that names the creator": OUTLIVES,
    "The quota `'*'` applies": DEFAULT_QUOTA,
    "The former root disks": "services/vm/test_rebuild.py"
    "::test_former_root_disks_count_against_the_quota",
    "Stopped VMs count too": EXACTLY,
    "A running guest counts": "services/access/test_quotas.py"
    "::test_running_guest_counts_with_its_actual_size",
    "above a new limit keeps": "services/access/test_quotas.py"
    "::test_tenant_above_a_new_limit_keeps_its_resources_and_may_shrink",
    "You can add your own policies": "services/access/test_policies.py"
    "::test_policy_applies_from_creation_until_deletion",
    "| `principal` |": "security/test_cedar.py"
    "::test_own_policies_permit_and_forbid_by_name_method_and_tenant",
    "| `action` |": "security/test_cedar.py"
    "::test_own_policies_permit_and_forbid_by_name_method_and_tenant",
    "| `resource` |": SPEAKS,
    "| `context` |": "security/test_cedar.py::test_policy_context_has_the_hour_and_weekday_in_utc",
    "can remove its labels": "services/access/test_policies.py"
    "::test_label_protects_a_vm_only_if_removing_the_label_is_forbidden",
    "authorizes a call's effects": OTHER_WAY,
    "with `state: absent`": OTHER_WAY,
    "in check mode too": OTHER_WAY,
    "Creating a running VM": "system/permissions/test_actions.py"
    "::test_rename_is_authorized_on_both_names",
    "A policy on `ApplyVm` itself": "system/permissions/test_actions.py"
    "::test_policy_on_apply_vm_applies_to_all_its_effects",
    "also stops clones, imports": OTHER_WAY,
    "A permit for cloning": "system/permissions/test_actions.py"
    "::test_permit_for_clone_import_or_adopt_is_sufficient",
    "To move a VM to another tenant": "services/vm/test_tenant_transfer.py"
    "::test_policies_of_both_tenants_apply",
    "requires `MigrateVm`": "system/permissions/test_actions.py"
    "::test_vm_cannot_migrate_to_a_node_where_creating_it_is_forbidden",
    "can confirm that a host is fenced": TABLE,
    "is authorized on both nodes": "state/replication/test_failover.py"
    "::test_audit_log_and_authorization_cover_both_nodes",
    "needs that permission too": "backups/test_fenced_restores.py"
    "::test_host_is_off_requires_an_admin_and_a_vm_to_replace",
    "Old disks are listed for": "state/replication/test_failover.py"
    "::test_old_disk_is_listed_until_its_node_has_removed_it",
    "the plan of high availability": "scheduler/ha/test_coverage.py"
    "::test_plan_of_a_tenant_names_no_foreign_vm",
    "A drain is authorized as if": DRAINS,
    "is the node named in the request": DRAINS,
    "The automatic migrations of": "services/migration/test_balancing.py"
    "::test_migrations_are_authorized_as_the_author_of_the_settings",
    "A clone also requires access": "services/access/test_policies.py"
    "::test_cloning_is_authorized_against_the_source_vm",
    "that cannot see an image": "system/permissions/test_actions.py"
    "::test_hash_gives_no_access_to_an_image_that_a_policy_hides",
    "The size of an image is checked": EXTRA_LIMITS,
    "The devices of stopped VMs": "daemon/recovery/test_tenants.py::test_devices_are_limited",
    "During a live restore in place": "state/access/test_transfer_guards.py"
    "::test_the_vm_that_a_live_restore_replaces_keeps_counting",
    "with the full size of its disks": BACKUP_QUOTA,
    "Backups of deleted VMs count": "backups/test_quota.py::test_which_backups_count",
    "A schedule is limited too": "services/backup/test_schedules.py"
    "::test_schedule_rotates_at_the_quota_and_does_not_grow_beyond_it",
    "the backups that it is still taking": "backups/test_quota.py"
    "::test_concurrent_backups_of_a_node_do_not_exceed_the_limit",
    "the usage in the fullest store": "collection/modules/test_backups.py"
    "::test_backup_limits_are_declared_and_shown",
    "does not depend on how a request names": NAMING,
    "needs a permit for the backup's VM": "system/permissions/test_resource_naming.py"
    "::test_a_permit_applies_however_a_backup_is_named",
    "recorded in the backup": NOT_SKIPPED,
    "omits those that a policy denies": NOT_SKIPPED,
    "its former tenant may do": "system/permissions/test_resource_naming.py"
    "::test_the_old_tenant_keeps_its_backups_after_a_vm_changes_tenant",
    "A restore that changes labels": "backups/test_restore.py"
    "::test_restore_cannot_bypass_a_forbidding_policy",
    "`RestoreVmDisk` is denied": "backups/test_disk_restore.py::test_policies_and_quotas_apply",
    "`BrowseVmBackup` and `ReadVmBackupFile`": "backups/test_single_files.py"
    "::test_tenants_roles_and_policies_apply",
    "also covers `DeleteOldDisk`": "system/permissions/test_resource_naming.py"
    "::test_an_old_disk_is_authorized_on_its_vm",
    "a denied read of an existing resource": NAMING,
    "A denied dry run": "web/test_audit.py::test_a_denied_dry_run_is_marked",
    "| size of a text |": "security/test_cedar_limits.py::test_size_limits_are_as_documented",
    **dict.fromkeys(
        ("| nesting of brackets", "| operators in a chain", "| `has` and `is` |", "| pattern of"),
        "security/test_cedar_limits.py::test_limits_are_as_documented",
    ),
    "| validation of a text |": "security/test_cedar_limits.py::test_validation_ends_at_its_limits",
    **dict.fromkeys(
        ("that an earlier version stored", "then names the policy"),
        "daemon/recovery/test_policy_advice.py::test_policy_beyond_the_limits_is_named_and_deleted",
    ),
    "A list call is authorized as a whole": "services/access/test_policies.py"
    "::test_list_is_authorized_once_not_per_item",
    "apply only to a caller with a token": "services/access/test_policies.py"
    "::test_policies_do_not_apply_on_the_unix_socket",
    "keep all administrators from signing in": "services/access/test_policies.py"
    "::test_policy_that_locks_out_all_admins_is_refused_over_the_network",
    **dict.fromkeys(
        ("warns about an unknown caller", "does not detect other conditions"),
        "security/test_cedar.py::test_condition_that_can_never_match_causes_a_warning",
    ),
    "`limits.calls_per_second`": "security/test_rate_limit.py::"
    "test_burst_is_allowed_and_then_the_rate_applies",
    "Unix socket is not limited": NO_LIMIT,
    "for at most 30 seconds": "client/test_retry.py"
    "::test_rate_limited_call_is_retried_after_the_given_delay_within_the_budget",
    "The audit log records each change": "services/audit/test_audit.py"
    "::test_each_change_is_recorded_with_its_principal_and_fields",
    "Reading the complete log requires": "services/audit/test_audit.py"
    "::test_only_auditors_and_admins_may_read_the_log",
    "A delegated token sees": ITS_LOG,
    "session of the web UI": "daemon/access/test_sign_in.py::test_policies_apply_to_sessions",
    "Any node answers for all": "services/audit/test_search.py"
    "::test_unreachable_node_is_reported_in_the_results",
    "each name that it has had": "services/audit/test_search.py::test_vm_filter_follows_renames",
    "action whichever call caused it": "services/audit/test_outcomes.py"
    "::test_filter_finds_an_action_whichever_method_caused_it",
    "Records written before feature level 8": "services/audit/test_search.py"
    "::test_events_of_older_feature_levels_keep_their_old_format",
    "tamper detection is explained": "services/audit/test_audit.py"
    "::test_tampering_is_reported_by_the_api",
    "If teams share a token": "collection/modules/test_tenants.py"
    "::test_a_teardown_spares_another_tenant",
    "A request with `tenant` fails": "services/access/test_ownership.py"
    "::test_only_the_owner_changes_and_deletes",
    "It transfers an image": "services/access/test_ownership.py"
    "::test_only_the_owner_changes_and_deletes",
    "A deletion with `tenant`": "services/access/test_ownership.py"
    "::test_a_tenant_does_not_delete_a_network_of_all_tenants",
    "`blixard_token` does not revoke": "collection/modules/test_tenants.py"
    "::test_a_token_of_another_tenant_is_not_revoked",
    "Moving a volume to another pool": "services/pools/test_authorization.py"
    "::test_a_move_needs_more_than_the_permission_to_resize",
    "`token_expiring`": "daemon/recovery/test_host_advice.py"
    "::test_expired_client_certificate_is_revoked",
    "A team connects with a token, whose": TABLE,
    "does this for a list of teams": "collection/usage/test_example_site.py"
    "::test_the_site_is_built_once",
    "name a caller as follows": TABLE,
    "[rules for each call]": OTHER_WAY,
    "can set a default and a maximum": VM_LIMITS,
    "A new VM without its own limit": VM_LIMITS,
    "above a new maximum keeps": EXISTING_VM,
    "brings along are lowered": EXISTING_VM,
    "Without `--max-cpu-weight`": "services/access/test_vm_limits.py"
    "::test_any_quota_keeps_a_tenant_at_the_normal_weight",
    "with a maximum rate cannot use it": "services/access/test_vm_limits.py"
    "::test_a_tenant_can_neither_exceed_nor_remove_a_limit",
    "with `--dedicated-cpus`": "state/placement/test_dedicated_cpus.py"
    "::test_a_quota_allows_only_its_number_of_dedicated_cpus",
}
COLLECTION = "ansible_collections/blixard/core/tests/unit/plugins/module_utils/test_vm.py"


def sentences() -> list[str]:
    """Return the page's sentences and table rows, without its code blocks."""
    page = (ROOT / "docs/operations/access-control.md").read_text()
    # The last section is a procedure, which tests/daemon/recovery/test_tenants.py carries out.
    page = page.partition("\n## Review and remove a tenant\n")[0]
    design = (ROOT / "docs/design/access-control.md").read_text()
    page += "\n" + design.partition("\n## Rules in detail\n")[2]
    found: list[str] = []
    for block in re.sub(r"^```.*?^```\n", "", page, flags=re.S | re.M).split("\n\n"):
        lines = [line for line in block.strip().splitlines() if not line.startswith("#")]
        if lines and lines[0].startswith("|"):
            found += lines[2:]
        elif lines:
            found += re.split(r"(?<=[.:]) (?=[A-Z`'\[*])", " ".join(lines))
    return found


def test_every_sentence_has_a_test() -> None:
    found = sentences()
    for sentence in found:
        assert [phrase for phrase in PROMISES if phrase in sentence], sentence
    for phrase in PROMISES:
        assert len([sentence for sentence in found if phrase in sentence]) == 1, phrase


@pytest.mark.parametrize("test", sorted(set(PROMISES.values())))
def test_referenced_test_exists(test: str) -> None:
    place, _, name = test.rpartition(":")
    file = ROOT / COLLECTION if place == "collection" else ROOT / "tests" / place.rstrip(":")
    assert re.search(rf"^(async )?def {name}\(", file.read_text(), re.M), test
