// Equivalents of the calls for cluster networks.

import { command, isEmpty, nonEmpty, task } from "./values.js";

/** @typedef {import("./values.js").Mapping} Mapping */

/** @type {Mapping} */
function setNetwork({ spec, update_mask, create_only }) {
  const { name, ...all } = spec;
  /** @type {Record<string, any>} */
  const fields = create_only
    ? nonEmpty(all)
    : Object.fromEntries(Object.entries(all).filter(([field]) => isEmpty(update_mask) || update_mask.includes(field)));
  const { nodes, ...flags } = fields;
  const node = nodes?.length === 0 ? [""] : nodes;
  const options = { name, ...fields, tenant: fields.tenant === "" ? "*" : fields.tenant };
  return {
    task: task(create_only ? "Create the network" : "Change the network", name, "network", options),
    commands: [command(create_only ? "network create" : "network update", [name], { ...flags, node })],
  };
}

/** @type {Record<string, Mapping>} */
export const NETWORK_MAPPINGS = {
  "NetworkService/SetNetwork": setNetwork,

  "NetworkService/DeleteNetwork": ({ name }) => ({
    task: task("Delete the network", name, "network", { name, state: "absent" }),
    commands: [command("network delete", [name], { yes: true })],
  }),
};
