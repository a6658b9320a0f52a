// Pure: decides what the overview lists under "Needs attention".
import { href } from "../../app/router.js";
import { ago, bytes, count, duration, percent } from "../../lib/format.js";
import { isRunning, titleOf } from "../operations/describe.js";
import { PROBLEMS } from "../vms/problems.js";

/** @typedef {{tone: "danger" | "warn" | "info", title: string, detail?: string, href: string}} Finding */

/**
 * @typedef {object} Facts each list is empty if the user may not read it
 * @property {Schema<"VmSummary">[]} vms
 * @property {Schema<"Node">[]} nodes
 * @property {Schema<"Operation">[]} operations
 * @property {Schema<"Member">[]} members
 * @property {Schema<"BackupSchedule">[]} schedules
 * @property {Map<string, Schema<"Usage">>} usage by host
 * @property {Schema<"ClusterSummary"> | null} cluster
 * @property {number} damagedBackups
 * @property {number} now
 */

const SEVERITY = ["danger", "warn", "info"];
const NEARLY_FULL = { storage: 0.9, memory: 0.95 };
const RECENT_MS = 3600_000;

/** @param {{name: string}[]} items */
function someNames(items) {
  const names = items.slice(0, 4).map(({ name }) => name);
  return names.join(", ") + (items.length > names.length ? ` and ${items.length - names.length} more` : "");
}

/** @type {(facts: Facts) => Generator<Finding>} */
function* hostFindings({ nodes, members, usage, now }) {
  for (const { name, state, reason, silent_since_ms, vms } of nodes) {
    const link = href("hosts", name);
    if (silent_since_ms > 0) {
      const detail = `Last seen ${ago(silent_since_ms, now)}. The host has ${count(vms, "VM")}.`;
      yield { tone: "danger", title: `Host ${name} is unreachable`, detail, href: link };
      continue;
    }
    if (state !== "active")
      yield { tone: "info", title: `Host ${name} is ${state}`, detail: reason && `Reason: ${reason}`, href: link };
    for (const kind of /** @type {const} */ (["storage", "memory"])) {
      const used = usage.get(name)?.[`${kind}_used_bytes`] ?? 0;
      const total = usage.get(name)?.[`${kind}_total_bytes`] ?? 0;
      if (!total || used / total < NEARLY_FULL[kind]) continue;
      yield {
        tone: "warn",
        title: `The ${kind} of ${name} is ${percent(used / total)} full`,
        detail: `${bytes(total - used)} are free.`,
        href: link,
      };
    }
  }
  for (const { name, clock, witness, state } of members) {
    if (witness && state === "unreachable")
      yield { tone: "warn", title: `Witness ${name} is unreachable`, href: href("hosts") };
    if (!clock?.wrong) continue;
    const detail = `It is ${duration(Math.abs(clock.ahead_ms) / 1000)} ${clock.ahead_ms > 0 ? "ahead of" : "behind"} the other hosts.`;
    yield { tone: "warn", title: `The clock of ${name} is wrong`, detail, href: href("hosts", name) };
  }
}

/** @type {(facts: Facts) => Generator<Finding>} */
function* vmFindings({ vms }) {
  for (const { id, tone, predicate, affects, message } of PROBLEMS) {
    const affected = vms.filter(affects);
    const [first] = affected;
    if (affected.length > 1) {
      const title = `${count(affected.length, "VM")} ${predicate[1]}`;
      yield { tone, title, detail: someNames(affected), href: href("vms", { q: `problem:${id}` }) };
    } else if (first) {
      yield { tone, title: `${first.name} ${predicate[0]}`, detail: message(first), href: href("vms", first.name) };
    }
  }
}

/** @type {(facts: Facts) => Generator<Finding>} */
function* operationFindings({ operations, now }) {
  const link = (/** @type {Schema<"Operation">} */ { id }) => href("operations", id);
  for (const waiting of operations.filter((operation) => isRunning(operation) && operation.waits_for)) {
    yield {
      tone: "danger",
      title: `The migration of ${waiting.name} is waiting for ${waiting.waits_for}`,
      detail: waiting.message,
      href: link(waiting),
    };
  }
  const failed = operations.filter(
    ({ state, part_of, since_ms }) => state === "failed" && !part_of && now - since_ms < RECENT_MS,
  );
  const [first] = failed;
  if (failed.length > 1) {
    yield {
      tone: "warn",
      title: `${failed.length} operations failed in the last hour`,
      href: href("operations", { show: "failed" }),
    };
  } else if (first) {
    yield { tone: "warn", title: `Operation failed: ${titleOf(first)}`, detail: first.message, href: link(first) };
  }
}

/** @type {(facts: Facts) => Generator<Finding>} */
function* dataFindings({ cluster, schedules, damagedBackups }) {
  if (cluster?.split_brains) {
    const detail = "A guest kept running after its failover. Its old disk has data that the VM lacks.";
    yield {
      tone: "danger",
      title: `Split brain: ${count(cluster.split_brains, "VM")} ran twice`,
      detail,
      href: href("hosts"),
    };
  } else if (cluster?.old_disks) {
    const detail = "Delete an old disk when you no longer need its data.";
    yield {
      tone: "info",
      title: `Failovers left ${count(cluster.old_disks, "old disk")}`,
      detail,
      href: href("hosts"),
    };
  }
  if (damagedBackups)
    yield { tone: "danger", title: `${count(damagedBackups, "damaged backup")}`, href: href("backups") };
  for (const { spec, vms } of schedules) {
    const late = vms.filter((vm) => vm.overdue || vm.state === "failed");
    if (!late.length) continue;
    const title = `Backups of the schedule ${spec.name} have failed or are overdue`;
    yield { tone: "warn", title, detail: someNames(late), href: href("backups") };
  }
}

/**
 * Returns the findings, the most severe first.
 * @param {Facts} facts
 */
export function findings(facts) {
  return [hostFindings, vmFindings, operationFindings, dataFindings]
    .flatMap((source) => [...source(facts)])
    .sort((a, b) => SEVERITY.indexOf(a.tone) - SEVERITY.indexOf(b.tone));
}
