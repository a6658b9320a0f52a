// Translates the API calls of a change dialog into the Ansible tasks and CLI commands that make the same change.
// The modules of this folder are pure. To support another method, add a mapping to the file of its subject, and a case
// to tests/web/equivalents.

import { ACCESS_MAPPINGS } from "./access.js";
import { BACKUP_MAPPINGS } from "./backups.js";
import { CLUSTER_MAPPINGS } from "./cluster.js";
import { DEVICE_MAPPINGS } from "./devices.js";
import { NETWORK_MAPPINGS } from "./networks.js";
import { NOTIFICATION_MAPPINGS } from "./notifications.js";
import { OFFSITE_MAPPINGS } from "./offsite.js";
import { toShell } from "./shell.js";
import { STORAGE_MAPPINGS } from "./storage.js";
import { isEmpty } from "./values.js";
import { VM_MAPPINGS } from "./vms.js";
import { Expression, toYaml } from "./yaml.js";

/** @typedef {{ method: string, request: object, context?: object }} Call */
/** @typedef {import("./values.js").Task} Task */
/** @typedef {import("./shell.js").Command} Command */

const MAPPINGS = {
  ...VM_MAPPINGS,
  ...BACKUP_MAPPINGS,
  ...OFFSITE_MAPPINGS,
  ...STORAGE_MAPPINGS,
  ...CLUSTER_MAPPINGS,
  ...NOTIFICATION_MAPPINGS,
  ...ACCESS_MAPPINGS,
  ...DEVICE_MAPPINGS,
  ...NETWORK_MAPPINGS,
};

/**
 * Maps one call. A field that the mapping never read would be missing from the task, so that is an error.
 * @param {Call} call
 */
function mapCall({ method, request, context }) {
  if (!Object.hasOwn(MAPPINGS, method)) throw new Error(`${method} has no Ansible or CLI equivalent.`);
  /** @type {Set<string | symbol>} */
  const read = new Set(["dry_run", "create_only"]); // A task declares a result, whether or not the resource exists.
  const watched = new Proxy(request, {
    get(target, field) {
      read.add(field);
      return Reflect.get(target, field);
    },
  });
  const equivalent = MAPPINGS[method](watched, context ?? {});
  const ignored = Object.entries(request).find(([field, value]) => !read.has(field) && !isEmpty(value));
  if (ignored) throw new Error(`The field ${ignored[0]} of ${method} has no Ansible or CLI equivalent.`);
  return equivalent;
}

/**
 * Groups items by a key, in the order of each group's first item.
 * @template T
 * @param {T[]} items
 * @param {(item: T, index: number) => unknown} keyOf
 */
function groups(items, keyOf) {
  /** @type {Map<string, T[]>} */
  const byKey = new Map();
  items.forEach((item, index) => {
    const key = JSON.stringify(keyOf(item, index));
    if (!byKey.get(key)?.push(item)) byKey.set(key, [item]);
  });
  return [...byKey.values()];
}

/**
 * Returns one task for tasks that have the same options, with a loop over the values that differ.
 * @param {Task[]} tasks
 */
function mergeTasks(tasks) {
  const [{ verb, subject, module, options }] = tasks;
  const action = module.includes(".") ? module : `blixard.core.blixard_${module}`;
  const differs = (/** @type {string} */ option) =>
    tasks.some((task) => JSON.stringify(task.options[option]) !== JSON.stringify(options[option]));
  const varying = Object.keys(options).filter(differs);
  if (varying.length === 0) return { name: `${verb} ${subject}`.trim(), [action]: options };
  const single = varying.length === 1;
  const variables = varying.map((option) => [option, new Expression(single ? "item" : `item.${option}`)]);
  const item = (/** @type {Task} */ task) =>
    single ? task.options[varying[0]] : Object.fromEntries(varying.map((option) => [option, task.options[option]]));
  return {
    name: `${verb} ${subject} and ${tasks.length - 1} more`,
    [action]: { ...options, ...Object.fromEntries(variables) },
    loop: tasks.map(item),
  };
}

/**
 * Returns the tasks (a YAML list) and the shell commands that make the same change as the calls. Several calls must be
 * independent of each other, as in a bulk action, because similar calls are merged.
 * @param {Call[]} calls
 * @returns {{ ansible: string, cli: string }}
 * @throws {Error} If a method, or a field that is set, has no equivalent.
 */
export function equivalents(calls) {
  const mapped = calls.map(mapCall);
  const tasks = groups(
    mapped.map(({ task }) => task),
    ({ verb, module, options }) => [verb, module, Object.keys(options).filter((name) => options[name] !== undefined)],
  );
  const commands = groups(
    mapped.flatMap((equivalent) => equivalent.commands),
    ({ verb, flags, takesSeveral }, index) => (takesSeveral ? [verb, flags] : index),
  );
  return {
    ansible: tasks.map((similar) => `${toYaml([mergeTasks(similar)])}\n`).join("\n"),
    cli: commands.map((similar) => toShell({ ...similar[0], args: similar.flatMap(({ args }) => args) })).join("\n"),
  };
}
