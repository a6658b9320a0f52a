// Pure: the search syntax of the VM list. A query is a list of words, and a VM must match all of them. Quotes group words.
// A word is either `field:value`, or text to find in the name, description, host, image, addresses or labels.
import { joinWords, splitWords } from "../../lib/words.js";
import { PROBLEMS } from "./problems.js";

/** @typedef {Schema<"VmSummary">} Vm */

/** @param {Pick<Vm, "backup">} [vm] */
export const lacksBackup = (vm) => Boolean(vm?.backup && !vm.backup.last);

/** @type {Record<string, (vm: Vm, value: string, laterWords: string[]) => boolean>} */
const FIELDS = {
  state: (vm, value) => vm.state === value,
  node: (vm, value) => vm.node === value,
  host: (vm, value) => vm.node === value,
  tenant: (vm, value) => vm.tenant === value,
  image: (vm, value) => [`image/${vm.image}`, ...vm.uses].some((used) => `${used}:`.startsWith(`image/${value}:`)),
  network: (vm, value) => vm.uses.includes(`network/${value}`),
  "security-group": (vm, value) => vm.uses.includes(`security_group/${value}`),
  device: (vm, value) => vm.uses.includes(`device_class/${value}`),
  label: (vm, value, laterWords) => {
    const [key = "", ...rest] = value.split("=");
    // Without quotes, a value with spaces continues in the next words.
    const typed = [rest.join("="), ...laterWords, ""].join(" ");
    const isValue = (/** @type {string} */ label) =>
      label.length >= rest.join("=").length && typed.startsWith(`${label} `);
    return Object.hasOwn(vm.labels, key) && (!rest.length || isValue(vm.labels[key]));
  },
  backup: (vm, value) =>
    value === "unscheduled" ? vm.backup?.scheduled === false : value === "none" && lacksBackup(vm),
  problem: (vm, value) => PROBLEMS.some((problem) => (value === "any" || value === problem.id) && problem.affects(vm)),
};

/**
 * A row is replaced whenever it changes, so its text can be cached by identity.
 * @type {WeakMap<Vm, string>}
 */
const searchTexts = new WeakMap();

/** @param {Vm} vm */
function searchText(vm) {
  let text = searchTexts.get(vm);
  if (text === undefined) {
    const labels = Object.entries(vm.labels).map(([key, value]) => `${key}=${value}`);
    text = [vm.name, vm.description, vm.node, vm.tenant, vm.image, ...vm.addresses, ...labels].join("\n").toLowerCase();
    searchTexts.set(vm, text);
  }
  return text;
}

/** @param {string} query */
function wordsOf(query) {
  return splitWords(query) ?? query.split(/\s+/).filter(Boolean);
}

/**
 * @param {string} word
 * @param {string[]} laterWords
 * @returns {(vm: Vm) => boolean}
 */
function wordFilter(word, laterWords) {
  const [field = "", ...rest] = word.split(":");
  const matches = rest.length && Object.hasOwn(FIELDS, field) && FIELDS[field];
  if (!matches) {
    const needle = word.toLowerCase();
    return (vm) => searchText(vm).includes(needle);
  }
  const value = rest.join(":");
  return (vm) => !value || matches(vm, value, laterWords);
}

/**
 * @param {string} query
 * @returns {(vm: Vm) => boolean}
 */
export function vmFilter(query) {
  const filters = wordsOf(query).map((word, index, words) => wordFilter(word, words.slice(index + 1)));
  return (vm) => filters.every((matches) => matches(vm));
}

/**
 * Returns the first word that filters by one of the fields, or "".
 * @param {string} query
 * @param {string[]} fields
 */
export function findTerm(query, fields) {
  return wordsOf(query).find((word) => fields.some((field) => word.startsWith(`${field}:`))) ?? "";
}

/**
 * Replaces the words that filter by the fields with another word, which may be empty.
 * @param {string} query
 * @param {string[]} fields
 * @param {string} term
 */
export function replaceTerm(query, fields, term) {
  const others = wordsOf(query).filter((word) => !fields.some((field) => word.startsWith(`${field}:`)));
  return joinWords([...others, term].filter(Boolean));
}
