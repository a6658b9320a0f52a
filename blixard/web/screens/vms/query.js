// Pure: the search syntax of the VM list. A query is a list of words, and a VM must match all of them.
// A word is either `field:value`, or text to find in the name, description, host, image, addresses or labels.
import { PROBLEMS } from "./problems.js";

/** @typedef {Schema<"VmSummary">} Vm */

/** @type {Record<string, (vm: Vm, value: string) => boolean>} */
const FIELDS = {
  state: (vm, value) => vm.state === value,
  node: (vm, value) => vm.node === value,
  host: (vm, value) => vm.node === value,
  tenant: (vm, value) => vm.tenant === value,
  image: (vm, value) => vm.image === value || vm.image.startsWith(`${value}:`),
  label: (vm, value) => {
    const [key = "", ...rest] = value.split("=");
    return Object.hasOwn(vm.labels, key) && (!rest.length || vm.labels[key] === rest.join("="));
  },
  backup: ({ backup }, value) =>
    value === "unscheduled" ? backup?.scheduled === false : value === "none" && Boolean(backup) && !backup?.last,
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
  return query.split(/\s+/).filter(Boolean);
}

/**
 * @param {string} word
 * @returns {(vm: Vm) => boolean}
 */
function wordFilter(word) {
  const [field = "", ...rest] = word.split(":");
  const matches = rest.length && Object.hasOwn(FIELDS, field) && FIELDS[field];
  if (!matches) {
    const needle = word.toLowerCase();
    return (vm) => searchText(vm).includes(needle);
  }
  const value = rest.join(":");
  return (vm) => !value || matches(vm, value);
}

/**
 * @param {string} query
 * @returns {(vm: Vm) => boolean}
 */
export function vmFilter(query) {
  const filters = wordsOf(query).map(wordFilter);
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
  return [...wordsOf(query).filter((word) => !findTerm(word, fields)), term].join(" ").trim();
}
