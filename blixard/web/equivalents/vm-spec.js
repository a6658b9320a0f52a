// Maps the fields of a VmSpec to options of blixard_vm, and to flags of `blixard vm create`, `update` and `clone`.

import { duration, isEmpty, nonEmpty, pairs, size } from "./values.js";
import { Expression } from "./yaml.js";

/** @typedef {import("./shell.js").Flags} Flags */
/** @typedef {{ options: Record<string, unknown>, flags: Flags }} Part */

const USER_DATA_FILE = "user-data.yaml";
const NETWORK_CONFIG_FILE = "network-config.yaml";
const GROUP_RULES = ["apart", "together", "prefer_apart", "prefer_together"];

/** @param {string} name */
const flagOf = (name) => name.replaceAll("_", "-");

/**
 * A field whose option and flag have the same name and value.
 * @param {string} name
 * @param {(value: any) => string | number} [format]
 * @returns {(value: any) => Part}
 */
function simple(name, format = (value) => value ?? "") {
  return (value) => ({ options: { [name]: format(value) }, flags: { [flagOf(name)]: format(value) } });
}

/**
 * @param {string} name
 * @returns {(value?: boolean) => Part}
 */
function toggle(name) {
  return (value = false) => ({ options: { [name]: value }, flags: { [(value ? "" : "no-") + flagOf(name)]: true } });
}

/**
 * A field whose text the task and the command read from a file, so that a secret is never displayed.
 * @param {string} name
 * @param {string} file
 * @returns {(value?: string) => Part}
 */
function fromFile(name, file) {
  return (value) => ({
    options: { [name]: value ? new Expression(`lookup('ansible.builtin.file', '${file}', rstrip=false)`) : "" },
    flags: { [flagOf(name)]: value ? file : "/dev/null" },
  });
}

/** @param {number} [value] */
const integer = (value = 0) => value;

/** @param {any} nic */
function nicArgument({ network, mac, address, forwards }) {
  const ports = (forwards ?? []).map((/** @type {any} */ forward) => {
    const host = forward.host_address?.includes(":") ? `[${forward.host_address}]` : forward.host_address;
    return `forward=${host ? `${host}:` : ""}${forward.host_port}:${forward.guest_port}`;
  });
  return [...pairs(nonEmpty({ network: network || "user", mac, address })), ...ports].join(",");
}

/** @param {any} disk */
function diskArgument({ volume, size_mib, read_only }) {
  return [volume, size_mib && `size=${size(size_mib)}`, read_only && "read-only"].filter(Boolean).join(",");
}

/** @type {Record<string, (value: any) => Part>} */
const FIELDS = {
  image: simple("image"),
  description: simple("description"),
  labels: (labels = {}) => ({ options: { labels }, flags: { label: pairs(labels), "no-labels": isEmpty(labels) } }),
  os: simple("os"),
  vcpus: simple("vcpus", integer),
  max_vcpus: simple("max_vcpus", integer),
  memory_mib: simple("memory", size),
  max_memory_mib: simple("max_memory", size),
  disk_mib: simple("disk", size),
  disks: (/** @type {any[]} */ disks = []) => ({
    options: {
      disks: disks.map(({ volume, size_mib, read_only }) => nonEmpty({ volume, size: size(size_mib), read_only })),
    },
    flags: { volume: disks.map(diskArgument), "no-volumes": isEmpty(disks) },
  }),
  cdrom: simple("cdrom"),
  drivers: simple("drivers"),
  nics: (/** @type {any[]} */ nics = []) => ({
    options: {
      nics: nics.map((nic) =>
        nonEmpty({ ...nic, network: nic.network || "user", forwards: nic.forwards?.map(nonEmpty) }),
      ),
    },
    flags: { nic: nics.map(nicArgument), "no-nics": isEmpty(nics) },
  }),
  hostname: simple("hostname"),
  user_data: fromFile("user_data", USER_DATA_FILE),
  network_config: fromFile("network_config", NETWORK_CONFIG_FILE),
  firmware: simple("firmware"),
  graphics: simple("graphics"),
  disk_bus: simple("disk_bus"),
  nic_model: simple("nic_model"),
  clock: simple("clock"),
  tpm: toggle("tpm"),
  secure_boot: toggle("secure_boot"),
  hyperv: toggle("hyperv"),
  autostart: simple("autostart"),
  autostart_order: simple("autostart_order", integer),
  autostart_delay_seconds: simple("autostart_delay", integer),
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
  quiesce_replicas: simple("quiesce_replicas"),
  quiesce_backups: simple("quiesce_backups"),
  ha: simple("ha"),
  max_loss_seconds: simple("max_loss", duration),
  on_crash: simple("on_crash"),
  pool: simple("pool", (name) => name || "default"),
  image_streaming: simple("image_streaming"),
  disk_limit_mib_per_second: simple("disk_rate_limit", size),
  disk_limit_iops: simple("disk_iops_limit", integer),
  network_limit_mbit_per_second: simple("network_rate_limit", (mbit = 0) => mbit && `${mbit}mbit`),
  security_groups: (names = []) => ({
    options: { security_groups: names },
    flags: { "security-group": isEmpty(names) ? [""] : names },
  }),
};

/**
 * Maps the fields that a request sets: those in the mask or, without a mask, those that are not empty.
 * @param {any} spec
 * @param {string[]} [mask]
 * @param {string[]} [sshKeys] The public keys from which the form built the user-data. They are no secret.
 * @returns {Part}
 */
export function mapSpec(spec, mask = [], sshKeys = []) {
  const given = (mask.length > 0 ? mask : Object.keys(nonEmpty(spec))).filter((field) => field !== "name");
  const unknown = given.find((field) => !Object.hasOwn(FIELDS, field));
  if (unknown) throw new Error(`The VM field ${unknown} has no Ansible or CLI equivalent.`);
  const parts = Object.keys(FIELDS)
    .filter((field) => given.includes(field))
    .map((field) =>
      field === "user_data" && sshKeys.length > 0
        ? { options: { ssh_keys: sshKeys }, flags: { "ssh-key": sshKeys } }
        : FIELDS[field](spec[field]),
    );
  return {
    options: Object.assign({}, ...parts.map((part) => part.options)),
    flags: Object.assign({}, ...parts.map((part) => part.flags)),
  };
}
