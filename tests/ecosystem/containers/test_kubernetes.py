"""Operates the Helm chart. The procedures come from the text of docs/operations/kubernetes.md.

The tests of a class share one release, and each leaves it working.
"""

from collections.abc import Iterator

import pytest

from release import SERVICE, Release, installed, procedure
from support import CommandFailed, wait_for

pytestmark = pytest.mark.usefixtures("kubernetes")

PRIMARY = "db-dovetail-0"
REPLICA = "db-dovetail-replicas-0"


@pytest.fixture(scope="class")
def shared_release(request: pytest.FixtureRequest, image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Release]:
    with installed(image, tmp_path_factory.mktemp("release"), request.cls.VALUES, request.cls.HAS_TLS) as release:
        yield release


@pytest.fixture
def db(shared_release: Release) -> Iterator[Release]:
    yield shared_release
    # pytest shows this only for a test that has failed.
    print(shared_release.describe())


def assert_refused(db: Release, values: str, reason: str) -> None:
    revisions = db.helm("history db")
    with pytest.raises(CommandFailed, match=reason):
        db.upgrade(values)
    assert db.helm("history db") == revisions


def change_password(db: Release) -> None:
    announce, restart = procedure("Change the password")
    old_client = db.client()
    with db.writing():
        db.shell(announce)

    db.password = "another-long-password"
    with db.writing():
        db.shell(restart)
    assert "NOAUTH" in db.kubectl("exec client --", *old_client, "-h", SERVICE, "PING")


class TestSingleServer:
    HAS_TLS = False
    VALUES = """
        config:
          lazyfree-lazy-eviction: yes
          tls-auth-clients-user: off
          save: ""
          maxclients:
          slowlog-log-slower-than: 10000000
        extraVolumes: [{name: more, secret: {secretName: db-tls}}]
        extraVolumeMounts: [{name: more, mountPath: /more}]
    """

    def test_configuration(self, db: Release) -> None:
        for name, value in {
            "lazyfree-lazy-eviction": "yes",
            "save": "",
            "slowlog-log-slower-than": "10000000",
            "appendonly": "yes",
            "history-retention": "off",
            "min-replicas-to-write": "0",
            "repl-backlog-disk-size": str(256 << 20),
        }.items():
            assert db.ask(SERVICE, f"CONFIG GET {name}") == f"{name}\n{value}".strip()

    def test_extra_volume(self, db: Release) -> None:
        assert "CERTIFICATE" in db.kubectl(f"exec {PRIMARY} -- cat /more/ca.crt")

    def test_refused_changes(self, db: Release) -> None:
        assert_refused(db, "members=3", "volumes are for members=0")
        assert_refused(db, "persistence.size=8Gi", "keep persistence.size=4Gi")
        assert_refused(db, "persistence.size=3Gi", "keep persistence.size=4Gi")
        assert_refused(db, "persistence.storageClass=other", "cannot move its volumes")

    def test_upgrade_keeps_the_data(self, db: Release) -> None:
        with db.writing():
            db.upgrade("history=7d")
            db.settle()
        assert "7d" in db.ask(SERVICE, "CONFIG GET history-retention")
        db.helm("test db")


class TestReplicas:
    HAS_TLS = False
    VALUES = """
        replicas: 1
        minReplicasToWrite: 1
        config: {repl-diskless-sync-delay: 0}
    """

    def test_replica_finds_the_new_pod(self, db: Release, capsys: pytest.CaptureFixture[str]) -> None:
        stopwatch = """
            until timeout 0.5 "$@" PING | grep -q PONG; do sleep 0.1; done
            date +%s.%N
            until "$@" INFO replication | grep -q connected_slaves:1; do sleep 0.1; done
            date +%s.%N
        """
        db.kubectl(f"delete pod {PRIMARY}")
        times = db.kubectl("exec client -- timeout 120 sh -c", stopwatch, "sh", *db.client(), "-h", "db-dovetail-upstream")
        reachable, connected = map(float, times.split())

        with capsys.disabled():
            print(f"({connected - reachable:.1f} s after the name led to it; the goal is 5 s) ", end="")
        # Far more than the goal, for busy machines, but less than `repl-timeout`.
        assert connected - reachable < 30
        db.settle()

    def test_primary_takes_its_data_back_under_writes(self, db: Release) -> None:
        with db.writing():
            db.lose_volume(PRIMARY)
            db.settle()

    def test_late_replica_sets_its_data_aside_and_follows(self, db: Release) -> None:
        wait_for("a write", lambda: db.ask(SERVICE, "SET precious yes") == "OK")
        wait_for("its copy", lambda: db.ask_pod(REPLICA, "GET precious") == "yes")

        # A wrong password keeps the replica away until the empty primary has accepted a write.
        db.ask_pod(REPLICA, "CONFIG SET masterauth wrong")
        db.lose_volume(PRIMARY)
        wait_for("the new pod", lambda: db.ask_pod(PRIMARY, "CONFIG SET min-replicas-to-write 0") == "OK")
        wait_for("a write", lambda: db.ask_pod(PRIMARY, "SET precious no") == "OK")
        db.ask_pod(REPLICA, f"CONFIG SET masterauth {db.password}")

        wait_for("the new value", lambda: db.ask_pod(REPLICA, "GET precious") == "no")
        assert "-keys.txt" in db.kubectl(f"exec {REPLICA} -- ls set-aside")
        db.kubectl(f"exec {REPLICA} -- rm -r set-aside")
        wait_for("the alert to end", lambda: "data-set-aside" not in db.ask_pod(REPLICA, "INFO everything"))

        # Without such a write, the primary takes its data back.
        db.lose_volume(PRIMARY)
        wait_for("the lost data", lambda: db.ask(SERVICE, "GET precious") == "no")
        db.settle()

    def test_change_password(self, db: Release) -> None:
        change_password(db)

    def test_restore_a_backup(self, db: Release) -> None:
        wait_for("a write", lambda: db.ask(SERVICE, "SET state good") == "OK")
        assert db.ask(SERVICE, "SAVE") == "OK"
        db.shell(f"kubectl exec {PRIMARY} -- cat dump.rdb >backup.rdb")
        assert db.ask(SERVICE, "SET state bad") == "OK"

        stop, _, upload, start, clean = procedure("Restore")
        db.shell(stop + upload + start + clean)
        assert [db.ask_pod(pod, "GET state") for pod in (PRIMARY, REPLICA)] == ["good", "good"]
        db.settle()


class TestMembers:
    HAS_TLS = True
    # The longer timeout is for machines that are short of CPU time.
    VALUES = """
        members: 3
        history: 7d
        config: {quorum-election-timeout-ms: 3000}
    """

    def test_only_tls_is_accepted(self, db: Release) -> None:
        db.helm("test db")
        assert "TLS" in db.kubectl(f"exec client -- redis-cli -h {SERVICE} PING")

    def test_refused_changes(self, db: Release) -> None:
        assert_refused(db, "members=5", "volumes are for members=3")
        assert_refused(db, "members=0", "volumes are for members=3")
        assert_refused(db, "passwordSecret=other", "cannot change passwordSecret")
        assert_refused(db, "tlsSecret=", "cannot add or remove tlsSecret")

    def test_failover_loses_no_write(self, db: Release) -> None:
        old_primary = db.primary()
        with db.writing():
            db.lose_volume(old_primary)
            db.settle()
        assert db.primary() != old_primary

    def test_change_password(self, db: Release) -> None:
        change_password(db)

    def test_restore_from_the_history(self, db: Release) -> None:
        primary = db.primary()
        assert db.ask_pod(primary, "SET state good") == "OK"
        good_second = db.kubectl(f"exec {primary} -- sh -c", "sleep 1; date -u '+%F %T'; sleep 1")
        assert db.ask_pod(primary, "FLUSHALL") == "OK"

        stop, restore, _, start, clean = procedure("Restore")
        restore = restore.replace("db-dovetail-0", primary).replace("2027-01-01 14:03:06", good_second)
        db.shell(stop + restore + start + clean)
        assert db.ask_pod(db.primary(), "GET state") == "good"
        db.settle()
