import { useMemo } from "preact/hooks";
import { useCall } from "../api/hooks.js";
import { can } from "./session.js";

/** Nodes take a sample every 10 s. */
const SAMPLE_INTERVAL_MS = 10_000;

/**
 * Returns the newest usage of hosts and VMs by name, and polls while the tab is visible. Ask only for the VMs that
 * are shown, with `vm_names`, `node`, or `order` and `limit`.
 * @param {RequestOf<"UsageService/ListUsage"> | null} [request]
 */
export function useUsage(request = { hosts_only: true }) {
  const wanted = can("UsageService/ListUsage") ? request : null;
  const { data, loading } = useCall("UsageService/ListUsage", wanted, { every: SAMPLE_INTERVAL_MS, keep: true });
  const maps = useMemo(
    () => ({
      nodes: new Map(data?.hosts.map((usage) => [usage.node, usage])),
      vms: new Map(data?.vms.map(({ name, usage }) => [name, usage])),
    }),
    [data],
  );
  return { ...maps, loading };
}
