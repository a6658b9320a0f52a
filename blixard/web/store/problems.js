// The cluster's problems and its fault tolerance, as the daemon computes them.
import { useCall } from "../api/hooks.js";
import { useChanges, useCluster, useNodes } from "./cluster.js";
import { can } from "./session.js";

const LIST = "ProblemService/ListProblems";
/** Many problems, such as a lost quorum or an overdue backup, appear without an event in Watch. */
const POLL_MS = 5000;

export function useProblems() {
  const hosts = [...useNodes().values()].map((node) => [node.state, node.silent_since_ms]);
  const refresh = `${useChanges("members", "old_disks", "schedules")} ${useCluster()?.leader} ${hosts}`;
  return useCall(LIST, can(LIST) ? {} : null, { every: POLL_MS, refresh });
}
