// Pure: sorts and groups the rows of the VM list.
import { compareNames } from "../../lib/format.js";

/** @typedef {Schema<"VmSummary">} Vm */
/** @typedef {{value: string, label: string, vms: Vm[]}} Group */
/** @typedef {{key: string, vm: Vm, group?: undefined} | {key: string, group: Group, vm?: undefined}} Line */

/** @type {WeakMap<Vm, string>} */
const nameKeys = new WeakMap();

/**
 * Returns a key that sorts "web2" before "web10" by plain comparison, which is much faster than a collator.
 * @param {string} text
 */
export function naturalKey(text) {
  return text.replace(/\d+/g, (digits) => digits.padStart(10, "0"));
}

/** @param {Vm} vm */
export function nameKey(vm) {
  let key = nameKeys.get(vm);
  if (key === undefined) {
    key = naturalKey(vm.name);
    nameKeys.set(vm, key);
  }
  return key;
}

/**
 * Sorts by a value. Rows with equal values keep their order.
 * @param {Vm[]} vms
 * @param {(vm: Vm) => string | number} sortValue
 * @param {boolean} [descending]
 */
export function sortVms(vms, sortValue, descending) {
  const sign = descending ? -1 : 1;
  return vms
    .map((vm) => ({ vm, value: sortValue(vm) }))
    .sort((a, b) => (a.value < b.value ? -sign : a.value > b.value ? sign : 0))
    .map(({ vm }) => vm);
}

/**
 * @param {string} grouping "node", "tenant", "state" or "label:KEY"
 * @returns {{valueOf: (vm: Vm) => string, absent: string} | undefined}
 */
function groupingRule(grouping) {
  if (grouping === "node") return { valueOf: (vm) => vm.node, absent: "No host" };
  if (grouping === "tenant") return { valueOf: (vm) => vm.tenant, absent: "No tenant" };
  if (grouping === "state") return { valueOf: (vm) => vm.state, absent: "" };
  if (!grouping.startsWith("label:")) return undefined;
  const key = grouping.slice("label:".length);
  return {
    valueOf: (vm) => (Object.hasOwn(vm.labels, key) ? `${key}=${vm.labels[key]}` : ""),
    absent: `No label ${key}`,
  };
}

/**
 * Returns the lines of the list: each group's heading, followed by its VMs unless the group is collapsed.
 * @param {Vm[]} vms
 * @param {string} grouping empty for a list without groups
 * @param {Set<string>} collapsed the values of the collapsed groups
 * @returns {Line[]}
 */
export function toLines(vms, grouping, collapsed) {
  const line = (/** @type {Vm} */ vm) => ({ key: vm.uuid, vm });
  const rule = groupingRule(grouping);
  if (!rule) return vms.map(line);
  /** @type {Map<string, Group>} */
  const groups = new Map();
  for (const vm of vms) {
    const value = rule.valueOf(vm);
    if (!groups.get(value)?.vms.push(vm)) groups.set(value, { value, label: value || rule.absent, vms: [vm] });
  }
  return [...groups.values()]
    .sort((a, b) => Number(!a.value) - Number(!b.value) || compareNames(a.value, b.value))
    .flatMap((group) => [
      { key: `group ${group.value}`, group },
      ...(collapsed.has(group.value) ? [] : group.vms.map(line)),
    ]);
}
