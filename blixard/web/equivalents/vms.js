// Equivalents of the calls that create, change, power, migrate and fail over VMs, and of their snapshots.

import { bulkCommand, command, duration, isEmpty, nonEmpty, size, task } from "./values.js";
import { mapSpec } from "./vm-spec.js";

/** @typedef {import("./values.js").Mapping} Mapping */

/**
 * @param {string} verb
 * @param {string} state The state of blixard_vm.
 * @returns {Mapping}
 */
function power(verb, state) {
  return ({ name, force, timeout_seconds }) => ({
    task: task(verb, name, "vm", { name, state, ...nonEmpty({ force, stop_timeout: timeout_seconds }) }),
    commands: [bulkCommand(`vm ${verb.toLowerCase()}`, name, nonEmpty({ force, grace: duration(timeout_seconds) }))],
  });
}

/** @type {Mapping} */
function deleteVm({ name, force }) {
  return {
    task: task("Delete", name, "vm", { name, state: "absent", ...nonEmpty({ force }) }),
    commands: [bulkCommand("vm delete", name, { force, yes: true })],
  };
}

/** `context.account`: see `mapSpec`. @type {Mapping} */
function create({ spec, update_mask, state, tenant, on_node }, context) {
  const { options, flags } = mapSpec(spec, update_mask, context.account);
  const place = nonEmpty({ tenant, node: on_node });
  const started = state === "started";
  return {
    task: task("Create", spec.name, "vm", { name: spec.name, state: state || "present", ...options, ...place }),
    commands: [command("vm create", [spec.name], { ...flags, ...place, "no-start": !started })],
  };
}

/** @type {Mapping} */
function clone({ spec, update_mask, state, clone_of, from_snapshot }) {
  const { options, flags } = mapSpec(spec, update_mask);
  const source = nonEmpty({ clone_of, from_snapshot });
  const start = state === "started";
  return {
    task: task("Clone", `${clone_of} as ${spec.name}`, "vm", {
      name: spec.name,
      state: state || "present",
      ...source,
      ...options,
    }),
    commands: [command("vm clone", [clone_of, spec.name], { snapshot: from_snapshot || undefined, ...flags, start })],
  };
}

/** `context.before`: the VM's current spec, if known. `context.account`: see `mapSpec`. @type {Mapping} */
function update({ spec, update_mask, new_name, new_tenant, allow_unprotected, first_boot_only }, context) {
  const { name } = spec;
  const { options, flags } = mapSpec(spec, update_mask, context.account);
  const commands = [];
  // The command keeps every placement rule that it is not given, so removing a rule takes a command of its own.
  const rules = nonEmpty(options.placement ? spec.placement : {});
  const before = context.before && nonEmpty(context.before.placement ?? {});
  if (!isEmpty(rules) && (!before || Object.keys(before).some((rule) => !(rule in rules)))) {
    commands.push(command("vm update", [name], { anywhere: true }));
  }
  if (!isEmpty(options) || new_tenant) {
    const extra = nonEmpty({
      tenant: new_tenant,
      "allow-unprotected": allow_unprotected,
      "first-boot-only": first_boot_only,
    });
    commands.push(command("vm update", [name], { ...flags, ...extra }));
  }
  if (new_name) commands.push(command("vm rename", [name, new_name]));
  const verb = new_name && isEmpty(options) ? "Rename" : "Update";
  const given = {
    name,
    ...nonEmpty({ new_name, new_tenant }),
    ...options,
    ...nonEmpty({ allow_unprotected, first_boot_only }),
  };
  return { task: task(verb, name, "vm", given), commands };
}

/** @type {Mapping} */
function apply(request, context) {
  const { spec, state } = request;
  if (state === "absent") {
    const { force } = request;
    const deletion = deleteVm({ name: spec.name, force }, context);
    // Unlike ApplyVm, `blixard vm delete` does not shut a running guest down.
    return force ? deletion : { ...deletion, commands: [bulkCommand("vm stop", spec.name), ...deletion.commands] };
  }
  if (request.clone_of) return clone(request, context);
  if (request.create_only || spec.image || request.update_mask?.includes("image")) return create(request, context);
  if (state && state !== "present") throw new Error(`Updating a VM with the state ${state} has no CLI equivalent.`);
  return update(request, context);
}

/** @type {Record<string, Mapping>} */
export const VM_MAPPINGS = {
  "VmService/ApplyVm": apply,
  "VmService/StartVm": power("Start", "started"),
  "VmService/StopVm": power("Stop", "stopped"),
  "VmService/RestartVm": power("Restart", "restarted"),
  "VmService/PauseVm": power("Pause", "paused"),
  "VmService/ResumeVm": power("Resume", "started"),
  "VmService/DeleteVm": deleteVm,

  "VmService/RebuildVm": ({ name, image }) => ({
    task: task("Rebuild", name, "vm", { name, image, on_image_change: "rebuild" }),
    commands: [command("vm rebuild", [name], { image, yes: true })],
  }),
  "VmService/RecreateVmDisk": ({ name, volume, firmware_state }) => ({
    task: task(`Recreate ${firmware_state ? "the firmware state" : "a lost disk"} of`, name, "vm_recreate_disk", {
      name,
      ...nonEmpty({ volume, firmware_state }),
    }),
    commands: [command("vm recreate-disk", [name], nonEmpty({ volume, "firmware-state": firmware_state, yes: true }))],
  }),
  "VmService/UndeleteVm": ({ name, uuid, new_name, without_nics }) => ({
    task: task("Undelete", name, "deleted_vm", {
      name,
      uuid,
      state: "undeleted",
      ...nonEmpty({ new_name, without_nics }),
    }),
    commands: [command("vm undelete", [name], nonEmpty({ uuid, as: new_name, "without-nics": without_nics }))],
  }),
  "VmService/PurgeDeletedVm": ({ name, uuid }) => ({
    task: task("Purge", name, "deleted_vm", { name, uuid, state: "purged" }),
    commands: [command("vm purge", [name], { uuid, yes: true })],
  }),
  "ClusterService/SetVmRetention": ({ seconds }) => {
    const keep = seconds ? duration(seconds) : "0";
    return {
      task: task("Set the retention of", "deleted VMs", "vm_retention", { keep }),
      commands: [command("cluster retention", [], { keep })],
    };
  },

  "VmService/MigrateVm": ({ vm_name: name, target_node_id: node, live_migration, offline, force, mib_per_second }) => {
    const shared = nonEmpty({ live: live_migration, offline, force, limit: size(mib_per_second) });
    return {
      task: task("Migrate", name, "vm_migrate", { name, ...nonEmpty({ node }), ...shared }),
      commands: [bulkCommand("vm migrate", name, { to: node || undefined, ...shared })],
    };
  },

  "VmService/RecoverVm": ({ name, from_node, node, old_disk, tenant, keep_disks, host_is_off, force }) => ({
    task: task(
      keep_disks ? "Keep the older disks of" : old_disk ? "Return to the old disk of" : "Fail over",
      name,
      "vm_recover",
      {
        name,
        from_node,
        ...nonEmpty({ node, old_disk, tenant, keep_disks, host_is_off, force }),
      },
    ),
    commands: [
      bulkCommand(
        "vm recover",
        name,
        nonEmpty({
          from: from_node,
          node,
          "old-disk": old_disk,
          tenant,
          "keep-disks": keep_disks,
          "host-is-off": host_is_off,
          force,
        }),
      ),
    ],
  }),

  "VmService/CreateVmSnapshot": ({ name, snapshot, description, disk_only }) => ({
    task: task("Take a snapshot of", name, "vm_snapshot", { name, snapshot, ...nonEmpty({ description, disk_only }) }),
    commands: [command("vm snapshot create", [name, snapshot], nonEmpty({ description, "disk-only": disk_only }))],
  }),

  "VmService/RevertVmSnapshot": ({ name, snapshot, power }) => ({
    task: task("Revert", `${name} to ${snapshot}`, "vm_snapshot", {
      name,
      snapshot,
      state: "reverted",
      ...nonEmpty({ power }),
    }),
    commands: [command("vm snapshot revert", [name, snapshot], nonEmpty({ power, yes: true }))],
  }),

  "VmService/DeleteVmSnapshot": ({ name, snapshot }) => ({
    task: task("Delete a snapshot of", name, "vm_snapshot", { name, snapshot, state: "absent" }),
    commands: [command("vm snapshot delete", [name, snapshot], { yes: true })],
  }),
};
