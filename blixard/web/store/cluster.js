// The live copy of the cluster's state. store/watch.js feeds it.
import { Observable, useSelected } from "../lib/observable.js";
import { EMPTY } from "./updates.js";

export const snapshot = new Observable(EMPTY);

export const useVms = () => useSelected(snapshot, (state) => state.vms);
export const useVmCount = () => useSelected(snapshot, (state) => state.vmCount);
export const useNodes = () => useSelected(snapshot, (state) => state.nodes);
export const useOperations = () => useSelected(snapshot, (state) => state.operations);
export const useImages = () => useSelected(snapshot, (state) => state.images);
export const useVolumes = () => useSelected(snapshot, (state) => state.volumes);
export const useCluster = () => useSelected(snapshot, (state) => state.cluster);

/** Returns whether the first listing is complete. Before that, a missing row may still arrive. */
export const useSynced = () => useSelected(snapshot, (state) => state.synced);

/** Returns the position in the cluster's log, which grows with every change. */
export const useIndex = () => useSelected(snapshot, (state) => state.index);

/**
 * Returns a VM's row. The row is a new object whenever the VM's record has changed.
 * @param {string} name
 */
export function useVm(name) {
  return useSelected(snapshot, (state) => state.vms.get(name));
}

/**
 * Returns a number that grows when resources of these kinds change. Pass it to `useCall` as `refresh`.
 * @param {...string} kinds values of `changed` in Watch, such as "tokens"
 */
export function useChanges(...kinds) {
  return useSelected(snapshot, (state) => kinds.reduce((sum, kind) => sum + (state.changes[kind] ?? 0), 0));
}
