// Equivalents of the calls for backups, backup stores and backup schedules.

import { joinWords } from "../lib/words.js";
import { bulkCommand, command, duration, isEmpty, nonEmpty, pairs, repair, task } from "./values.js";

/** @typedef {import("./values.js").Mapping} Mapping */

const KEEP_RULES = ["last", "daily", "weekly", "monthly", "yearly"];

/**
 * Returns the fields of a schedule that a task must name. A request without a mask replaces the whole schedule,
 * whereas a task keeps what it omits, so the task has to name the defaults too, unless the schedule is new.
 * @param {any} spec
 * @param {string[]} mask
 * @param {boolean} isNew
 * @returns {Record<string, any>}
 */
function scheduleFields(spec, mask, isNew) {
  const { vms, labels, all_vms, store, every_seconds, at, weekdays, time_zone, keep, paused } = spec;
  const set = nonEmpty({
    vms,
    labels,
    all_vms,
    store,
    every_seconds,
    at,
    weekdays,
    time_zone,
    keep: nonEmpty(keep ?? {}),
    paused,
  });
  if (isNew) return set;
  const defaults = { weekdays: every_seconds ? undefined : ["daily"], time_zone: "UTC", paused: false };
  const allRules = Object.fromEntries(KEEP_RULES.map((rule) => [rule, keep?.[rule] ?? 0]));
  const fields = Object.entries({ ...set, ...defaults, ...set, keep: allRules });
  if (mask.some((field) => field.includes("."))) throw new Error("A single retention rule is not supported here.");
  return Object.fromEntries(fields.filter(([field]) => mask.length === 0 || mask.includes(field)));
}

/**
 * Returns the checks of a drill as the options of a task.
 * @param {any} checks
 */
function drillOptions({ console_text, command: words, timeout_seconds }) {
  return nonEmpty({ console_text, command: words, boot_timeout: timeout_seconds && duration(timeout_seconds) });
}

/**
 * Returns a schedule's drills as options and flags. The command keeps the checks that it omits, so it names them all.
 * @param {any} drill
 * @param {string[]} mask
 */
function scheduleDrill(drill, mask) {
  if (!drill) return mask.includes("drill") ? { options: { drill: {} }, flags: { "no-drills": true } } : {};
  const every = duration(drill.every_seconds);
  const flags = {
    "drill-every": every,
    "drill-console-text": drill.console_text ?? "",
    "drill-command": joinWords(drill.command ?? []),
    "drill-timeout": drill.timeout_seconds ? duration(drill.timeout_seconds) : "0s",
  };
  return { options: { drill: { every, ...drillOptions(drill) } }, flags };
}

/** @type {Mapping} */
function setSchedule({ spec, update_mask = [], tenant, create_only = false }) {
  const { name } = spec;
  const {
    vms,
    labels,
    all_vms: all,
    store,
    every_seconds,
    at,
    weekdays,
    time_zone,
    keep,
    paused,
  } = scheduleFields(spec, update_mask, create_only);
  const every = every_seconds && duration(every_seconds);
  const counts = keep ? KEEP_RULES.map((rule) => [`keep-${rule}`, keep[rule]]) : [];
  const drill = scheduleDrill(spec.drill, update_mask);
  const options = {
    name,
    vms,
    labels,
    all,
    store,
    every,
    at,
    weekdays,
    time_zone,
    keep,
    ...drill.options,
    paused,
    ...nonEmpty({ tenant }),
  };
  const flags = {
    ...{
      vm: vms?.join(","),
      label: pairs(labels),
      all,
      store,
      every,
      at: at?.join(","),
      weekdays: weekdays?.join(","),
    },
    "time-zone": time_zone,
    ...Object.fromEntries(counts),
    ...drill.flags,
    ...{ pause: paused, resume: paused === false, ...nonEmpty({ tenant }) },
  };
  return {
    task: task("Set the backup schedule", name, "backup_schedule", options),
    commands: [command("vm backup schedule set", [name], flags)],
  };
}

/** @type {Mapping} */
function restore(request) {
  const { name, backup, store, node, new_name, replace, keep_identity, without_user_data, networks, tenant } = request;
  const { new_labels, drop_labels = [], host_is_off, from_node, pool, keep_volumes, discard_disks } = request;
  const { new_identity, labels_from_backup } = request;
  const shared = { store, node, pool, tenant, replace, start: request.power === "running", live: request.live };
  const dropsAll = drop_labels.includes("*");
  return {
    task: task("Restore", name, "backup", {
      ...{ name, state: "restored" },
      ...nonEmpty({ backup: backup && [backup], new_name, ...shared, keep_identity, without_user_data, networks }),
      ...nonEmpty({ new_labels, drop_labels, host_is_off, from_node, keep_volumes, discard_disks }),
      ...nonEmpty({ new_identity, labels_from_backup }),
    }),
    commands: [
      command("vm backup restore", backup ? [name, backup] : [name], {
        ...nonEmpty({
          name: new_name,
          ...shared,
          "keep-identity": keep_identity,
          "new-identity": new_identity,
          "labels-from-backup": labels_from_backup,
          "keep-volumes": keep_volumes,
          "discard-disks": discard_disks,
          "without-user-data": without_user_data,
        }),
        ...nonEmpty({ network: networks, label: pairs(new_labels), "drop-label": !dropsAll && drop_labels }),
        ...nonEmpty({ "no-labels": dropsAll, "host-is-off": host_is_off, from: from_node, yes: replace }),
      }),
    ],
  };
}

/** @type {Record<string, Mapping>} */
export const BACKUP_MAPPINGS = {
  "VmService/BackupVm": ({ name, store, full }) => ({
    task: task("Back up", name, "backup", { name, ...nonEmpty({ store, full }) }),
    commands: [bulkCommand("vm backup create", name, nonEmpty({ store, full }))],
  }),

  "VmService/RestoreVm": restore,

  "VmService/CancelLiveCopy": ({ name, discard_writes }) => ({
    task: task("Cancel the copy of", name, "vm_live_copy", { name, state: "cancelled" }),
    commands: [command("vm cancel-copy", [name], { yes: discard_writes })],
  }),

  "VmService/RestoreVmDisk": ({ name, backup, store, node, disk, volume, tenant, pool, firmware_state }) => {
    if (firmware_state) {
      const source = nonEmpty({ backup: backup && [backup], store });
      return {
        task: task("Restore the firmware state of", name, "backup", { name, state: "firmware_restored", ...source }),
        commands: [command("vm backup restore-firmware", backup ? [name, backup] : [name], nonEmpty({ store }))],
      };
    }
    const shared = nonEmpty({ disk, store, node, pool, tenant });
    const options = { name, state: "disk_restored", ...nonEmpty({ backup: backup && [backup] }), new_volume: volume };
    return {
      task: task("Restore a disk of", name, "backup", { ...options, ...shared }),
      commands: [command("vm backup restore-disk", backup ? [name, backup] : [name], { to: volume, ...shared })],
    };
  },

  "VmService/DrillVmBackup": ({ name, backup, store, node, pool, ...checks }) => {
    const options = drillOptions(checks);
    const shared = nonEmpty({ store, node, pool });
    const flags = nonEmpty({
      "console-text": options.console_text,
      command: joinWords(options.command ?? []),
      timeout: options.boot_timeout,
    });
    return {
      task: task("Drill a backup of", name, "backup_drill", {
        name,
        ...nonEmpty({ backup }),
        ...options,
        ...shared,
        force: true,
      }),
      commands: [command("vm backup drill", backup ? [name, backup] : [name], { ...flags, ...shared })],
    };
  },

  "VmService/VerifyVmBackups": ({ name, backups = [], store, node }) => {
    if (!name && !isEmpty(backups)) throw new Error("The command needs the VM's name to verify single backups.");
    const selection = nonEmpty({ name, all: !name, backup: backups });
    return {
      task: task("Verify backups of", name || "all VMs", "backup", {
        ...selection,
        state: "verified",
        ...nonEmpty({ store, node }),
      }),
      commands: [command("vm backup verify", name ? [name, ...backups] : [], nonEmpty({ store, node }))],
    };
  },

  "VmService/DeleteVmBackups": ({ name, backups, store, node, data_lost, release }) => {
    if (!name && isEmpty(backups)) return repair(`Prune the store ${store}`, "vm backup prune", [], { store, node });
    if (!name || isEmpty(backups)) throw new Error("The task and the command need the VM's name and the backups.");
    return {
      task: task("Delete backups of", name, "backup", {
        name,
        state: "absent",
        backup: backups,
        ...nonEmpty({ store, node, data_lost, release }),
      }),
      commands: [
        command(
          "vm backup delete",
          [name, ...backups],
          nonEmpty({ store, node, "data-lost": data_lost, release, yes: true }),
        ),
      ],
    };
  },

  "VmService/InitVmBackupStore": ({ store, node }) => ({
    task: task("Initialize the backup store", store ?? "", "backup", {
      state: "initialized",
      ...nonEmpty({ store, node }),
    }),
    commands: [command("vm backup init", store ? [store] : [], nonEmpty({ node }))],
  }),

  "BackupScheduleService/SetBackupSchedule": setSchedule,

  "BackupScheduleService/DeleteBackupSchedule": ({ name }) => ({
    task: task("Delete the backup schedule", name, "backup_schedule", { name, state: "absent" }),
    commands: [command("vm backup schedule delete", [name], { yes: true })],
  }),

  "BackupScheduleService/PruneBackupSchedule": ({ name, node }) => ({
    task: task("Prune the backups of the schedule", name, "backup_schedule", {
      name,
      state: "pruned",
      ...nonEmpty({ node }),
    }),
    commands: [command("vm backup schedule prune", [name], nonEmpty({ node }))],
  }),
};
