"""The metrics exposition, as a Prometheus scraper parses it."""

from __future__ import annotations

from prometheus_client.parser import text_string_to_metric_families
from rpds import HashTrieMap

from blixard.daemon.telemetry.gauges import update_state_gauges
from blixard.model.operation import MigrationWay, OperationState, Progress
from blixard.observability.metrics import Metrics
from blixard.state.cluster import ClusterState
from tests.support.migration.operations import migration_record


def scrape(metrics: Metrics) -> dict[tuple[str, frozenset[tuple[str, str]]], float]:
    families = text_string_to_metric_families(metrics.render().decode())
    return {
        (sample.name, frozenset(sample.labels.items())): sample.value
        for family in families
        for sample in family.samples
    }


def key(name: str, **labels: str) -> tuple[str, frozenset[tuple[str, str]]]:
    return name, frozenset(labels.items())


def test_every_name_is_exposed_with_its_value() -> None:
    metrics = Metrics(version="1.2.3", node="n1")
    method = {"service": "VmService", "method": "Create"}
    call = {"wire": "http", **method}  # the label for the transport is named "wire"
    for seconds in (0.002, 0.2):
        metrics.observe_request(transport="http", **method, code="ok", seconds=seconds)
    metrics.proposals.labels("ok").inc(3)
    metrics.peers_refused.labels("no_member").inc()
    metrics.applied_index.set(17)
    metrics.commit_seconds.observe(0.004)
    metrics.cluster.set_images(2, 1 << 40)
    values = scrape(metrics)
    assert values[key("blixard_build_info", version="1.2.3", node="n1")] == 1
    assert values[key("blixard_requests_total", **call, code="ok")] == 2
    assert values[key("blixard_request_seconds_count", **call)] == 2
    assert values[key("blixard_request_seconds_bucket", **call, le="0.0025")] == 1
    assert values[key("blixard_consensus_proposals_total", code="ok")] == 3
    assert values[key("blixard_peers_refused_total", reason="no_member")] == 1
    assert values[key("blixard_consensus_applied_index")] == 17
    assert values[key("blixard_consensus_commit_seconds_bucket", le="0.005")] == 1
    assert values[key("blixard_consensus_commit_seconds_bucket", le="0.0025")] == 0
    assert values[key("blixard_cluster_images")] == 2
    assert values[key("blixard_cluster_image_bytes")] == 1 << 40
    assert values[key("blixard_process_start_time_seconds")] > 1e9


def test_each_migration_is_counted_once_by_the_node_that_has_the_vm() -> None:
    done = {"created_at_ms": 1000, "since_ms": 13_300, "progress": Progress(downtime_ms=240)}
    live = {"way": MigrationWay.LIVE, "state": OperationState.COMPLETED, **done}
    before, after = migration_record("1", "x", **live), migration_record("2", "x", **live)
    failed = migration_record("3", "x", state=OperationState.FAILED)
    in_progress = migration_record("4", "x", state=OperationState.SWITCHING)
    seen = {}
    for node in ("n1", "n5"):
        metrics = Metrics(version="1", node=node)
        for known in ((before,), (before, after, failed, in_progress), (after, failed)):
            state = ClusterState(operations=HashTrieMap({record.id: record for record in known}))
            update_state_gauges(metrics, state, applied_index=1, local_node=node)
        seen[node] = scrape(metrics)
    assert seen["n5"][key("blixard_migrations_total", result="completed")] == 1
    assert seen["n5"][key("blixard_migration_seconds_sum")] == 12.3
    assert seen["n5"][key("blixard_migration_downtime_seconds_sum")] == 0.24
    assert key("blixard_migrations_total", result="completed") not in seen["n1"]
    assert seen["n1"][key("blixard_migrations_total", result="failed")] == 1


def test_overdue_migrations_are_counted_until_they_end() -> None:
    metrics = Metrics(version="1", node="n1")
    for reached, count in ((OperationState.SWITCHING, 1), (OperationState.FAILED, 0)):
        overdue = migration_record("1", "x", state=reached, overdue="too slow")
        state = ClusterState(
            operations=HashTrieMap({"1": overdue, "2": migration_record("2", "y")})
        )
        update_state_gauges(metrics, state, applied_index=1, local_node="n1")
        assert scrape(metrics)[key("blixard_migrations_overdue")] == count


def test_transport_metrics_are_exposed_and_readable() -> None:
    metrics = Metrics(version="1", node="n")
    for transport in ("grpc", "iroh"):
        metrics.transports.calls.labels(transport, "status").inc(2)
    metrics.transports.errors.labels("iroh", "status").inc()
    metrics.transports.seconds.labels("grpc", "status").observe(0.5)
    metrics.transports.connection_callback("grpc")(True)
    values, labels = scrape(metrics), {"transport": "iroh", "group": "status"}
    assert values[key("blixard_transport_calls_total", **labels)] == 2
    assert values[key("blixard_transport_errors_total", **labels)] == 1
    assert values[key("blixard_transport_connections", transport="grpc")] == 1
    samples = metrics.transports.samples()
    assert samples["iroh", "status"]["calls_total"] == 2
    assert samples["grpc", "status"]["answer_seconds_sum"] == 0.5


def test_a_state_without_vms_falls_to_zero() -> None:
    metrics = Metrics(version="1", node="n")
    metrics.set_vms({"running": 2, "stopped": 1})
    metrics.set_vms({"running": 3})
    values = scrape(metrics)
    assert values[key("blixard_cluster_vms", state="running")] == 3
    assert values[key("blixard_cluster_vms", state="stopped")] == 0


def test_two_daemons_in_one_process_have_separate_metrics() -> None:
    first, other = Metrics(version="1", node="a"), Metrics(version="1", node="b")
    first.applied_index.set(5)
    assert scrape(other)[key("blixard_consensus_applied_index")] == 0
