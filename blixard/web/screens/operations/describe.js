// Pure: words and figures for an operation.
import { bytes, duration, rate } from "../../lib/format.js";

/** @typedef {Schema<"Operation">} Operation */

/** @param {Operation} operation */
export function isRunning({ state }) {
  return state !== "completed" && state !== "failed" && state !== "cancelled";
}

/**
 * Returns whether the operation is a backup, a restore, a restore drill or an off-site run.
 * @param {Operation} operation
 */
export function isBackupKind({ store }) {
  return Boolean(store);
}

/** @param {Operation} operation */
export function titleOf({ kind, name, source, target, volume, store }) {
  if (kind === "offsite_copy") return `Copy backups to ${store}`;
  if (kind === "backup_vm") return `Back up ${name}`;
  if (kind === "restore_vm") return `Restore ${name}`;
  if (kind === "restore_disk") return `Restore the volume ${volume}`;
  if (kind === "drill_backup") return `Drill a backup of ${name}`;
  if (kind === "migrate_vm") return `Migrate ${name}`;
  if (kind === "drain_node") return `Drain ${source || name}`;
  if (kind === "return_vms") return `Return VMs to ${target}`;
  return "Rebalance the cluster";
}

/** @param {Operation} operation */
export function stateOf(operation) {
  if (!isRunning(operation)) return operation.state;
  if (operation.cancelling) return "cancelling";
  return operation.kind === "migrate_vm" ? operation.state : "in_progress";
}

/**
 * Returns the route of a migration, the store of a backup, or how many steps of another operation are done.
 * @param {Operation} operation
 */
export function scopeOf({ kind, source, target, steps, store }) {
  if (store) return `${store} on ${source}`;
  if (kind === "migrate_vm") return `${source} → ${target}`;
  return `${steps.filter((step) => step.state === "done").length} of ${steps.length} VMs`;
}

/**
 * Returns the properties for `Progress`. An operation without a known size counts its steps.
 * @param {Operation} operation
 */
export function progressOf({ progress, steps }) {
  if (progress.bytes_total > 0) return { value: progress.bytes_done, max: progress.bytes_total };
  return { value: steps.filter((step) => step.state === "done").length, max: steps.length };
}

/** @param {Operation} operation */
export function transferText({ progress, seconds_left }) {
  const parts = [
    progress.bytes_total > 0 && `${bytes(progress.bytes_done)} of ${bytes(progress.bytes_total)}`,
    !progress.bytes_total && progress.bytes_done > 0 && bytes(progress.bytes_done),
    progress.bytes_per_second > 0 && rate(progress.bytes_per_second),
    seconds_left > 0 && `about ${duration(seconds_left)} left`,
  ];
  return parts.filter(Boolean).join(" · ");
}

/** @param {Operation} operation an operation that has ended */
export function elapsedText({ created_at_ms, since_ms }) {
  return duration((since_ms - created_at_ms) / 1000);
}

/**
 * Sorts running operations first, and then the newest first.
 * @param {Iterable<Operation>} operations
 */
export function byRelevance(operations) {
  return [...operations].sort(
    (a, b) => Number(isRunning(b)) - Number(isRunning(a)) || b.created_at_ms - a.created_at_ms,
  );
}
