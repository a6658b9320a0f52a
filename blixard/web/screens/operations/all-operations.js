import { useMemo } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { useChanges, useOperations } from "../../store/cluster.js";
import { can } from "../../store/session.js";
import { isBackupKind } from "./describe.js";

const LIST = "OperationService/ListOperations";

/**
 * Returns the operations of all kinds by ID. Watch does not stream the operations on backups, so these
 * are listed whenever Watch reports that they have changed.
 * @param {number} [limit] how many of the newest operations to list; 0 for all
 */
export function useAllOperations(limit = 0) {
  const watched = useOperations();
  const refresh = useChanges("backup_operations");
  const request = { with_backups: true, with_offsite: true, page_size: limit };
  const listed = useCall(LIST, can(LIST) ? request : null, { refresh }).data;
  return useMemo(() => {
    const backups = (listed?.operations ?? []).filter(isBackupKind);
    return new Map([...watched.values(), ...backups].map((operation) => [operation.id, operation]));
  }, [watched, listed]);
}
