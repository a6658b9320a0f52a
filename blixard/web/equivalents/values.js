// Types and value formats that the mappings of all subjects share.

/**
 * @typedef {object} Task
 * @property {string} verb The beginning of the task's name, such as "Stop".
 * @property {string} subject The rest of the task's name, such as "web1".
 * @property {string} module The module's name, without "blixard.core.blixard_". Other collections' modules have their full name.
 * @property {Record<string, unknown>} options
 */

/** @typedef {import("./shell.js").Command} Command */
/** @typedef {{ task: Task, commands: Command[] }} Equivalent */

/**
 * Maps one API call. `context` has facts that the request lacks; each mapping documents the keys that it reads.
 * @typedef {(request: any, context: any) => Equivalent} Mapping
 */

/**
 * Returns whether a value is the API's default for a field of its type.
 * @param {unknown} value
 */
export function isEmpty(value) {
  if (typeof value !== "object" || value === null) return !value;
  return Object.keys(value).length === 0;
}

/**
 * Returns the entries that differ from the API's defaults.
 * @template T
 * @param {Record<string, T>} entries
 */
export function nonEmpty(entries) {
  return Object.fromEntries(Object.entries(entries).filter(([, value]) => !isEmpty(value)));
}

/**
 * Formats a number in the largest unit that divides the number, so that nothing is rounded.
 * @param {number} amount
 * @param {[number, string][]} units Largest first.
 */
function exact(amount, units) {
  const unit = units.find(([factor]) => amount % factor === 0);
  return amount && unit ? `${amount / unit[0]}${unit[1]}` : amount;
}

/** @param {number} [mib] */
export function size(mib = 0) {
  return exact(mib, [
    [1024 * 1024, "TiB"],
    [1024, "GiB"],
    [1, "MiB"],
  ]);
}

/** @param {number} [seconds] */
export function duration(seconds = 0) {
  return exact(seconds, [
    [86400, "d"],
    [3600, "h"],
    [60, "m"],
    [1, "s"],
  ]);
}

/**
 * Returns a mapping as KEY=VALUE arguments.
 * @param {Record<string, string>} [mapping]
 */
export function pairs(mapping = {}) {
  return Object.entries(mapping).map(([key, value]) => `${key}=${value}`);
}

/**
 * @param {string} verb
 * @param {string} subject
 * @param {string} module
 * @param {Record<string, unknown>} options
 * @returns {Task}
 */
export function task(verb, subject, module, options) {
  return { verb, subject, module, options };
}

/**
 * @param {string} verb
 * @param {string[]} args
 * @param {import("./shell.js").Flags} [flags]
 * @returns {Command}
 */
export function command(verb, args, flags = {}) {
  return { verb, args, flags };
}

/**
 * Like `command`, for a command that accepts any number of names.
 * @param {string} verb
 * @param {string} name
 * @param {import("./shell.js").Flags} [flags]
 * @returns {Command}
 */
export function bulkCommand(verb, name, flags = {}) {
  return { verb, args: [name], flags, takesSeveral: true };
}

/**
 * A one-time repair has no module, because it describes no desired state. Its task runs the CLI.
 * @param {string} title
 * @param {string} verb
 * @param {string[]} args
 * @param {Record<string, string>} flags
 * @returns {Equivalent}
 */
export function repair(title, verb, args, flags = {}) {
  const options = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`);
  const argv = ["blixard", ...verb.split(" "), ...args, ...options];
  return { task: task(title, "", "ansible.builtin.command", { argv }), commands: [command(verb, args, flags)] };
}
