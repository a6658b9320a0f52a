// A choice among the storage pools.
import { useCall } from "../../api/hooks.js";
import { SelectField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/**
 * Renders nothing in a cluster without pools. The value "" means the host's data directory.
 * With `automatic`, the value "" has that label instead, and the data directory is "default".
 * @param {{name: string, value: string, onChange: (pool: string) => void, hint?: string, automatic?: string}} props
 */
export function PoolField({ automatic, ...props }) {
  const names = (useCall("PoolService/ListPools", {}).data?.pools ?? []).map(({ spec }) => spec.name);
  const options = [
    ...(automatic ? [{ value: "", label: automatic }] : []),
    { value: automatic ? "default" : "", label: "The host's data directory" },
    ...names,
  ];
  return names.length > 0 && html`<${SelectField} label="Storage pool" options=${options} ...${props} />`;
}
