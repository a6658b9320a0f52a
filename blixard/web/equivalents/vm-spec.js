// Maps the fields of a VmSpec to options of blixard_vm, and to flags of `blixard vm create`, `update` and `clone`.

import { VM_FIELDS } from "../api/vm-fields.js";
import { duration, isEmpty, nonEmpty, pairs, size } from "./values.js";
import { Expression } from "./yaml.js";

/** @typedef {import("./shell.js").Flags} Flags */
/** @typedef {{ options: Record<string, unknown>, flags: Flags }} Part */

const GROUP_RULES = ["apart", "together", "prefer_apart", "prefer_together"];

/** @param {string} name */
const flagOf = (name) => name.replaceAll("_", "-");

/** @type {Record<string, (value: any) => string | number>} */
const FORMATS = {
  size,
  duration,
  byte_rate: size,
  bit_rate: (mbit) => mbit && `${mbit}mbit`,
  pool: (name) => name || "default",
};

/**
 * Maps a scalar or a list of names.
 * @param {import("../api/vm-fields.js").VmField} field
 * @param {any} value
 * @returns {Part}
 */
function mapSetting({ type, kind, option, flag }, value) {
  if (kind === "document") {
    // The task and the command read the text from a file, so that a secret is never displayed.
    const file = `${flag}.yaml`;
    return {
      options: { [option]: value ? new Expression(`lookup('ansible.builtin.file', '${file}', rstrip=false)`) : "" },
      flags: { [flag]: value ? file : "/dev/null" },
    };
  }
  const formatted = FORMATS[kind]?.(value) ?? value;
  const options = { [option]: formatted };
  if (type === "boolean") return { options, flags: { [value ? flag : `no-${flag}`]: true } };
  return { options, flags: { [flag]: type === "name_list" && isEmpty(value) ? [""] : formatted } };
}

/** @param {any} nic */
function nicArgument({ network, mac, address, forwards, static_addresses, gateways }) {
  const ports = (forwards ?? []).map((/** @type {any} */ forward) => {
    const host = forward.host_address?.includes(":") ? `[${forward.host_address}]` : forward.host_address;
    return `forward=${host ? `${host}:` : ""}${forward.host_port}:${forward.guest_port}`;
  });
  const statics = [
    ...(static_addresses ?? []).map((/** @type {string} */ text) => `address=${text}`),
    ...(gateways ?? []).map((/** @type {string} */ text) => `gateway=${text}`),
  ];
  return [...pairs(nonEmpty({ network: network || "user", mac, address })), ...statics, ...ports].join(",");
}

/** @param {any} disk */
function diskOptions({ volume, size_mib, bus, read_only, pool, backup, replicate, limit_mib_per_second, limit_iops }) {
  return {
    ...nonEmpty({ volume, size: size(size_mib), bus, read_only, pool }),
    ...(backup === false && { backup }),
    ...(replicate === false && { replicate }),
    ...nonEmpty({ rate_limit: size(limit_mib_per_second), iops_limit: limit_iops }),
  };
}

/** @param {any} disk */
function diskArgument(disk) {
  const words = Object.entries(diskOptions(disk))
    .filter(([name]) => name !== "volume")
    .map(([name, value]) => (name === "read_only" ? "read-only" : `${flagOf(name)}=${value}`));
  return [disk.volume, ...words].join(",");
}

/** @type {Record<string, (value: any) => Part>} */
const COMPOUND_FIELDS = {
  labels: (labels = {}) => ({ options: { labels }, flags: { label: pairs(labels), "no-labels": isEmpty(labels) } }),
  disks: (/** @type {any[]} */ disks = []) => ({
    options: { disks: disks.map(diskOptions) },
    flags: { volume: disks.map(diskArgument), "no-volumes": isEmpty(disks) },
  }),
  nics: (/** @type {any[]} */ nics = []) => ({
    options: {
      nics: nics.map((nic) =>
        nonEmpty({ ...nic, network: nic.network || "user", forwards: nic.forwards?.map(nonEmpty) }),
      ),
    },
    flags: { nic: nics.map(nicArgument), "no-nics": isEmpty(nics) },
  }),
  placement: (placement) => {
    const rules = nonEmpty(placement ?? {});
    const groups = GROUP_RULES.map((rule) => [flagOf(rule), rules[rule]]);
    return {
      options: { placement: rules },
      flags: { ...Object.fromEntries(groups), "node-label": pairs(placement?.node_labels), anywhere: isEmpty(rules) },
    };
  },
  protect: (protect) => {
    const copies = protect?.copies ?? 0;
    const every = copies ? duration(protect.every_seconds || 60) : undefined;
    return { options: { protect: { copies, every } }, flags: { copies, "copy-every": every } };
  },
};

/** @typedef {{user: string, ssh_keys: string[], packages: string[], hasPassword: boolean}} Account */

/**
 * The password is never displayed: the task reads a variable, and the command prompts.
 * @param {Account} account
 * @returns {Part}
 */
function mapAccount({ user, ssh_keys, packages, hasPassword }) {
  return {
    options: {
      ...nonEmpty({ user, ssh_keys, packages }),
      password: hasPassword ? new Expression("vm_password") : undefined,
    },
    flags: { user: user || undefined, "ssh-key": ssh_keys, packages, password: hasPassword && "-" },
  };
}

/**
 * Maps the fields that a request sets: those in the mask or, without a mask, those that are not empty.
 * @param {any} spec
 * @param {string[]} [mask]
 * @param {Account} [account] The values from which the user-data was generated.
 * @returns {Part}
 */
export function mapSpec(spec, mask = [], account = undefined) {
  const given = (mask.length > 0 ? mask : Object.keys(nonEmpty(spec))).filter((field) => field !== "name");
  const unknown = given.find((field) => !Object.hasOwn(VM_FIELDS, field));
  if (unknown) throw new Error(`The VM field ${unknown} has no Ansible or CLI equivalent.`);
  const parts = [...new Set(["image", ...Object.keys(VM_FIELDS)])]
    .filter((field) => given.includes(field))
    .map((field) =>
      field === "user_data" && account
        ? mapAccount(account)
        : (COMPOUND_FIELDS[field]?.(spec[field]) ??
          mapSetting(VM_FIELDS[field], spec[field] ?? VM_FIELDS[field].empty)),
    );
  return {
    options: Object.assign({}, ...parts.map((part) => part.options)),
    flags: Object.assign({}, ...parts.map((part) => part.flags)),
  };
}
