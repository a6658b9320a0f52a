import { useCall } from "../../api/hooks.js";
import { href } from "../../app/router.js";
import { Meter, Stat } from "../../components/index.js";
import { mib, percent } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { can } from "../../store/session.js";

const LIST = "PoolService/ListPools";

/**
 * Returns the space of the pools. All hosts report the same space for a shared pool, which therefore counts once.
 * @param {Schema<"Pool">[]} pools
 */
function poolSpace(pools) {
  const reports = pools.flatMap(({ spec, nodes }) => {
    const reported = nodes.filter((node) => node.size_mib > 0 && !node.problem);
    return spec.shared ? reported.slice(0, 1) : reported;
  });
  const total = reports.reduce((sum, node) => sum + node.size_mib, 0);
  return { total, used: reports.reduce((rest, node) => rest - node.free_mib, total) };
}

/** The pools have their own figure, because a pool can be on the file system of a data directory. */
export function PoolStorage() {
  const pools = useCall(LIST, can(LIST) ? {} : null, { refresh: useChanges("pools") }).data?.pools ?? [];
  const { used, total } = poolSpace(pools);
  if (!total) return null;
  const detail = html`<${Meter} label="Pool storage" value=${used} max=${total} text="" />${mib(used)} of ${mib(total)}`;
  return html`<${Stat} label="Pool storage" href=${href("pools")} value=${percent(used / total)} detail=${detail} />`;
}
