// Equivalents of the calls for off-site copies.

import { command, duration, task } from "./values.js";

/** @typedef {import("./values.js").Mapping} Mapping */

/** @type {Mapping} */
function setOffsiteCopy({ spec, update_mask = [], allow_unencrypted }) {
  if (update_mask.length === 0 || update_mask.some((/** @type {string} */ field) => field.includes(".")))
    throw new Error("Only a change of whole, named fields has an Ansible equivalent.");
  const { name } = spec;
  const given = Object.fromEntries(update_mask.map((/** @type {string} */ field) => [field, spec[field]]));
  const { node, every_seconds, keep, lock_days, rate_mib, cluster_state, paused } = given;
  const store = given.store || undefined;
  const every = every_seconds ? duration(every_seconds) : undefined;
  const options = { name, store, node, every, keep, lock_days, rate_mib, cluster_state, paused, allow_unencrypted };
  const flags = {
    ...{ store, node, every },
    ...Object.fromEntries(Object.entries(keep ?? {}).map(([rule, number]) => [`keep-${rule}`, number])),
    ...{ "lock-days": lock_days, "rate-mib": rate_mib },
    ...{ "cluster-state": cluster_state, "no-cluster-state": cluster_state === false },
    ...{ pause: paused, resume: paused === false, "allow-unencrypted": allow_unencrypted },
  };
  return {
    task: task("Set the off-site copy", name, "offsite_copy", options),
    commands: [command("vm backup offsite set", [name], flags)],
  };
}

/** @type {Record<string, Mapping>} */
export const OFFSITE_MAPPINGS = {
  "OffsiteCopyService/SetOffsiteCopy": setOffsiteCopy,

  "OffsiteCopyService/StartOffsiteCopy": ({ name }) => ({
    task: task("Run the off-site copy", name, "offsite_copy", { name, state: "synchronized" }),
    commands: [command("vm backup offsite run", [name])],
  }),

  "OffsiteCopyService/DeleteOffsiteCopy": ({ name }) => ({
    task: task("Delete the off-site copy", name, "offsite_copy", { name, state: "absent" }),
    commands: [command("vm backup offsite delete", [name], { yes: true })],
  }),
};
