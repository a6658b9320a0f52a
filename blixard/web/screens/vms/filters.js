import { useMemo } from "preact/hooks";
import { setQuery } from "../../app/router.js";
import { SearchInput, SelectField } from "../../components/index.js";
import { compareNames, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { findTerm, replaceTerm } from "./query.js";

/**
 * Returns the values that occur among the VMs, for the options of the filters.
 * @param {Schema<"VmSummary">[]} vms
 */
export function useFacets(vms) {
  return useMemo(() => {
    const [states, nodes, tenants, labelKeys] = [new Set(), new Set(), new Set(), new Set()];
    for (const vm of vms) {
      states.add(vm.state);
      nodes.add(vm.node);
      tenants.add(vm.tenant);
      for (const key in vm.labels) labelKeys.add(key);
    }
    /** @type {(values: Set<string>) => string[]} */
    const sorted = (values) => [...values].filter(Boolean).sort(compareNames);
    return { states: sorted(states), nodes: sorted(nodes), tenants: sorted(tenants), labelKeys: sorted(labelKeys) };
  }, [vms]);
}

/**
 * A list that edits one term of the query, so that the search box always shows the complete filter.
 * @param {{label: string, q: string, fields: string[], options: {value: string, label: string}[]}} props
 */
function TermSelect({ label, q, fields, options }) {
  const value = findTerm(q, fields);
  const known = options.some((option) => option.value === value);
  const onChange = (/** @type {string} */ term) => setQuery({ q: replaceTerm(q, fields, term) });
  return html`<${SelectField} label=${label} hideLabel options=${known ? options : [...options, value]} value=${value} onChange=${onChange} />`;
}

/** @param {{q: string, group: string, facets: ReturnType<typeof useFacets>}} props */
export function Filters({ q, group, facets }) {
  const states = [
    { value: "", label: "All states" },
    { value: "problem:any", label: "Needs attention" },
    { value: "backup:unscheduled", label: "No backup schedule" },
    ...facets.states.map((state) => ({ value: `state:${state}`, label: words(state) })),
  ];
  const nodes = [
    { value: "", label: "All hosts" },
    ...facets.nodes.map((node) => ({ value: `node:${node}`, label: node })),
  ];
  const tenants = [
    { value: "", label: "All tenants" },
    ...facets.tenants.map((name) => ({ value: `tenant:${name}`, label: name })),
  ];
  const groupings = [
    { value: "", label: "No groups" },
    { value: "node", label: "By host" },
    { value: "state", label: "By state" },
    ...(facets.tenants.length > 1 ? [{ value: "tenant", label: "By tenant" }] : []),
    ...facets.labelKeys.map((key) => ({ value: `label:${key}`, label: `By label ${key}` })),
  ];
  return html`
    <div class="toolbar vm-list-bar">
      <${SearchInput} label="Filter VMs" placeholder="Filter by name, address or label:env=prod" value=${q} onChange=${(/** @type {string} */ q) => setQuery({ q })} />
      <${TermSelect} label="State" q=${q} fields=${["state", "problem", "backup"]} options=${states} />
      <${TermSelect} label="Host" q=${q} fields=${["node", "host"]} options=${nodes} />
      ${facets.tenants.length > 1 && html`<div class="wide-only"><${TermSelect} label="Tenant" q=${q} fields=${["tenant"]} options=${tenants} /></div>`}
      <${SelectField} label="Group by" hideLabel options=${groupings} value=${group} onChange=${(/** @type {string} */ group) => setQuery({ group })} />
    </div>
  `;
}
