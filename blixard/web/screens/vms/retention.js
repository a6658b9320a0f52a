// Tells the user whether the deletion of a VM can be undone.
import { useCall } from "../../api/hooks.js";
import { duration } from "../../lib/format.js";
import { useChanges } from "../../store/cluster.js";

/** Returns the seconds for which deleted VMs are retained, or undefined while that is unknown. */
export function useRetention() {
  return useCall("ClusterService/GetVmRetention", {}, { refresh: useChanges("deleted_vms") }).data;
}

/** Returns the summary for a dialog that deletes VMs. */
export function useDeletionSummary() {
  const seconds = useRetention()?.seconds;
  const loss = seconds
    ? `A deleted VM can be undeleted for ${duration(seconds)}. Replicas, and the snapshots of a VM with volumes,`
    : "Root disks, snapshots and replicas";
  return `${loss} are deleted permanently. Volumes and backups are kept.`;
}
