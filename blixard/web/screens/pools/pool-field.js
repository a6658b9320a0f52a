// A choice among the storage pools.
import { useCall } from "../../api/hooks.js";
import { SelectField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/**
 * Renders nothing in a cluster without pools. The value "" means the host's data directory.
 * @param {{name: string, value: string, onChange: (pool: string) => void, hint?: string}} props
 */
export function PoolField(props) {
  const names = (useCall("PoolService/ListPools", {}).data?.pools ?? []).map(({ spec }) => spec.name);
  const options = [{ value: "", label: "The host's data directory" }, ...names];
  return names.length > 0 && html`<${SelectField} label="Storage pool" options=${options} ...${props} />`;
}
