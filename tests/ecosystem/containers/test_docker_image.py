"""The ways in which people start the image."""

import os
from pathlib import Path

import pytest
import redis

from compose import Project, Service
from support import PEER_IMAGE, CommandFailed, wait_for

# The health check has to find the port among arguments that the server hides because of the password.
OPTIONS = "--port 7000 --requirepass sesame"

STARTS: dict[str, Service] = {
    "options": {"command": OPTIONS},
    "file": {"command": "/etc/my.conf", "volumes": ["./my.conf:/etc/my.conf:ro"]},
    "variable": {"command": "--port 7000", "environment": {"DOVETAIL_REQUIREPASS": "sesame"}},
    "full-path": {"command": f"/usr/local/bin/redis-server {OPTIONS}"},
    "entrypoint": {"entrypoint": "redis-server", "command": OPTIONS},
    "shell": {"entrypoint": ["sh", "-c", f"dovetail-server {OPTIONS}; echo ended"]},
    "logfile": {"command": f"{OPTIONS} --logfile /dev/stdout"},
    "init": {"init": True, "command": OPTIONS},
    "read-only": {"read_only": True, "command": OPTIONS},
    "terminal": {"tty": True, "command": f"{OPTIONS} --logfile /dev/stdout"},
    "pipe": {"command": ["bash", "-c", "exec redis-server <(cat /etc/my.conf)"], "volumes": ["./my.conf:/etc/my.conf:ro"]},
    "relative-file": {
        "command": ["sh", "-c", "cd /etc && exec redis-server my.conf --dir /data"],
        "volumes": ["./my.conf:/etc/my.conf:ro"],
    },
    "user": {"user": "1234", "read_only": True, "cap_drop": ["ALL"], "command": OPTIONS},
}


@pytest.mark.parametrize("start", STARTS)
def test_defaults_user_and_health_check_hold(project: Project, start: str) -> None:
    (project.folder / "my.conf").write_text("port 7000\nrequirepass sesame\n")
    container = project.start(**STARTS[start], mem_limit="256m")
    client = container.client(port=7000, password="sesame")
    container.wait_until_healthy()

    assert container.user_of(client) == int(STARTS[start].get("user", 999))
    assert client.config_get("protected-mode") == {"protected-mode": "no"}
    assert client.info("memory")["maxmemory"] == 0
    assert "sesame" not in container.execute("cat", f"/proc/{client.info('server')['process_id']}/cmdline")

    client.save()
    container.execute("dovetail-check", "/data/dump.rdb")


@pytest.mark.parametrize("start", ["valkey-server", "--save 60 1", ["sh", "-c", "valkey-server"]], ids=str)
def test_extra_flags_of_valkey_apply(project: Project, start: str | list[str]) -> None:
    container = project.start(command=start, environment={"VALKEY_EXTRA_FLAGS": "--port 7000  --requirepass s*"})
    client = container.client(port=7000, password="s*")
    container.wait_until_healthy()

    assert "NOAUTH" in container.execute("valkey-cli", "-p", "7000", "ping")
    assert client.config_get("requirepass") == {"requirepass": "s*"}


def owner_and_mode(path: Path) -> tuple[int, int, int]:
    status = path.lstat()
    return status.st_uid, status.st_gid, status.st_mode


def test_shared_folder_keeps_the_files_of_another_service(project: Project) -> None:
    options = "--dbfilename cache.db --appendonly yes --appenddirname log"
    volumes = ["./shared:/data"]
    peer = project.start(image=PEER_IMAGE, command=["sh", "-c", f"redis-server {options}"], volumes=volumes).client()
    peer.set("visits", 1)
    peer.save()

    folder = project.folder / "shared"
    others = [folder / "history", folder / "history/orders", folder / "other.rdb", folder / "nodes.conf"]
    others[0].mkdir()
    for path in others:
        path.touch()
        os.chown(path, 1234, 1234)
    before = [owner_and_mode(path) for path in others]
    os.chown(folder, 0, 1234)
    folder.chmod(0o770)

    client = project.start(command=options, volumes=volumes).client()
    assert client.incr("visits") == 2
    client.save()
    assert [owner_and_mode(path) for path in others] == before
    assert (folder.stat().st_uid, folder.stat().st_gid) == (0, 1234)


def test_shared_folder_gives_nobody_else_new_rights(project: Project) -> None:
    folder = project.folder / "shared"
    folder.mkdir()
    (folder / "other.db").touch()
    os.chown(folder, 0, 1234)
    folder.chmod(0o770)
    project.start(volumes=["./shared:/data"]).client().save()

    folder.chmod(0o750)
    # With another command, Compose replaces the container.
    container = project.start(command="--appendonly yes", volumes=["./shared:/data"])
    container.client().save()
    assert "group::r-x" in container.execute("getfacl", "/data").split()


def test_host_folder_goes_to_the_server(project: Project) -> None:
    project.start(volumes=["./redis:/data"]).client().save()
    assert (project.folder / "redis").stat().st_uid == 999


def test_files_outside_the_data_folder_keep_their_owner(project: Project) -> None:
    folder = project.folder / "redis"
    folder.mkdir()
    (folder / "pid").symlink_to("/etc/passwd")

    container = project.start(command="--appenddirname certs --dir /etc/ssl --save ''", volumes=["./redis:/data"])
    container.client()
    assert container.execute("stat", "--format=%U", "/etc/ssl", "/etc/ssl/certs").split() == ["root", "root"]

    container = project.start(command="--pidfile pid", volumes=["./redis:/data"])
    container.client().save()
    assert container.execute("stat", "--format=%U", "/etc/passwd") == "root"


def test_subfolders_open_and_readable_files_keep_their_owner(project: Project) -> None:
    folder = project.folder / "redis"
    for name in ["db", "logs", "run"]:
        (folder / name).mkdir(parents=True)
    (folder / "redis.conf").write_text("include /data/secret.conf\ndir db\nlogfile /data/logs/log\nunixsocket /data/run/socket\n")
    (folder / "secret.conf").write_text("requirepass sesame\n")
    (folder / "secret.conf").chmod(0o600)
    folder.chmod(0o750)

    project.start(command="/data/redis.conf", volumes=["./redis:/data"]).client(password="sesame").save()
    assert (folder / "redis.conf").stat().st_uid == 0


def test_volume_of_root_is_taken_over_with_few_capabilities(project: Project) -> None:
    service: Service = {"command": "--appendonly yes", "volumes": ["./redis:/data"]}
    project.start(**service, environment={"SKIP_DROP_PRIVS": "1"}).client().set("visits", 1)
    assert project.start(**service, cap_drop=["ALL"], cap_add=["CHOWN", "SETUID", "SETGID"]).client().incr("visits") == 2


def test_user_may_be_named_valkey(project: Project) -> None:
    container = project.start(user="valkey")
    assert container.user_of(container.client()) == 999


@pytest.mark.parametrize("mount", ["ro", "rw"])
def test_private_configuration_is_read_and_left_as_it_is(project: Project, mount: str) -> None:
    file = project.folder / "my.conf"
    file.write_text("port 7000\nrequirepass sesame\n")
    file.chmod(0o600)
    os.chown(file, 1234, 1234)
    before = owner_and_mode(file)

    container = project.start(command="redis-server /etc/my.conf", volumes=[f"./my.conf:/etc/my.conf:{mount}"], read_only=True)
    client = container.client(port=7000, password="sesame")
    container.wait_until_healthy()
    assert container.user_of(client) == 999
    assert owner_and_mode(file) == before
    with pytest.raises(redis.ResponseError, match="Permission denied"):
        client.config_rewrite()


def test_configuration_in_the_data_folder_can_be_rewritten(project: Project) -> None:
    file = project.folder / "redis/redis.conf"
    file.parent.mkdir()
    file.write_text("maxclients 100\n")
    file.chmod(0o600)

    client = project.start(command="redis-server redis.conf", volumes=["./redis:/data"]).client()
    client.config_set("maxclients", 200)
    client.config_rewrite()
    assert "maxclients 200" in file.read_text()


def test_health_check_can_use_nc(project: Project) -> None:
    project.start(healthcheck={"test": "nc -z localhost 6379"}).wait_until_healthy()


@pytest.mark.parametrize("name", ["redis", "valkey"])
def test_start_script_can_repair_the_aof(project: Project, name: str) -> None:
    volumes = ["./redis:/data"]
    client = project.start(command="--appendonly yes", volumes=volumes).client()
    client.set("visits", 1)
    client.save()
    project.compose("stop")
    (log,) = (project.folder / "redis/appendonlydir").glob("*.incr.aof")
    log.write_bytes(log.read_bytes() + b"*3\r\n$3\r\nSET\r\n")

    script = (
        f"{name}-check-rdb dump.rdb && echo y | {name}-check-aof --fix appendonlydir/appendonly.aof.manifest"
        f" && exec {name}-server --appendonly yes --aof-load-truncated no"
    )
    assert project.start(command=["sh", "-c", script], volumes=volumes).client().incr("visits") == 2


def test_new_volume_as_working_directory_goes_to_the_server(project: Project) -> None:
    container = project.start(working_dir="/store", volumes=["data:/store"])
    container.client().save()
    container.execute("dovetail-check", "/store/dump.rdb")


UNWRITABLE: dict[str, Service] = {
    "folder-of-root": {"user": "1234", "volumes": ["./redis:/data"]},
    "read-only-volume": {"volumes": ["data:/data:ro"]},
}


@pytest.mark.parametrize("cause", UNWRITABLE)
def test_unwritable_folder_stops_only_a_server_that_is_to_save(project: Project, cause: str) -> None:
    assert project.start(**UNWRITABLE[cause]).wait_for_exit() == 1
    assert "Mount a writable volume" in project.logs()

    project.start(**UNWRITABLE[cause], command=["--save", ""]).wait_until_healthy()


@pytest.mark.parametrize(
    "cause", [{"cap_drop": ["ALL"]}, {"environment": {"SKIP_DROP_PRIVS": "1"}}], ids=["no-capabilities", "request"]
)
def test_server_stays_root_as_in_the_image_of_redis(project: Project, cause: Service) -> None:
    container = project.start(**cause)
    client = container.client()
    container.wait_until_healthy()
    assert container.user_of(client) == 0
    client.save()


def test_replica_without_data_is_alive_but_not_ready(project: Project) -> None:
    container = project.start(command="--port 7000 --replicaof 127.0.0.1 1 --replica-serve-stale-data no")
    wait_for("the server to be alive", lambda: container.execute("dovetail-server", "--check-alive") == "")
    with pytest.raises(CommandFailed, match="not ready"):
        container.execute("dovetail-server", "--check-ready")


SENTINELS = {
    "sentinel.conf": "redis-sentinel sentinel.conf",
    "/etc/sentinel.conf": "redis-sentinel /etc/sentinel.conf",
    "/dev/shm/sentinel.conf": "redis-server /dev/shm/sentinel.conf --sentinel",
}


@pytest.mark.parametrize("file", SENTINELS)
def test_sentinel_is_healthy_and_saves_to_a_file_of_root(project: Project, file: str) -> None:
    script = f"echo sentinel monitor main 127.0.0.1 6379 1 >{file} && {SENTINELS[file]}"
    container = project.start(command=["sh", "-c", script])
    assert container.user_of(container.client(port=26379)) == 999
    container.wait_until_healthy()
    assert "sentinel myid" in container.execute("cat", file)


def test_sentinel_can_replace_its_file_in_a_host_folder(project: Project) -> None:
    folder = project.folder / "sentinel"
    folder.mkdir()
    (folder / "sentinel.conf").write_text("sentinel monitor main 127.0.0.1 6379 1\n")
    project.start(command="redis-sentinel sentinel.conf", volumes=["./sentinel:/data"]).client(port=26379)
    assert folder.stat().st_uid == 999


def test_sentinel_with_a_read_only_file_does_not_start(project: Project) -> None:
    (project.folder / "my.conf").write_text("sentinel monitor main 127.0.0.1 6379 1\n")
    container = project.start(command="redis-sentinel /etc/my.conf", volumes=["./my.conf:/etc/my.conf:ro"])
    assert container.wait_for_exit() == 1
    assert "Mount it writable" in project.logs()


def test_cluster_is_created_from_healthy_nodes_without_slots(project: Project) -> None:
    nodes = project.up({name: {"command": "--cluster-enabled yes"} for name in "abc"})
    for node in nodes:
        node.wait_until_healthy()

    nodes[0].execute("redis-cli", "--cluster", "create", *(f"{node.address()}:6379" for node in nodes), "--cluster-yes")
    wait_for("the cluster", lambda: all("cluster_state:ok" in node.execute("redis-cli", "cluster", "info") for node in nodes))
    for count, node in enumerate(nodes, start=1):
        assert node.execute("redis-cli", "-c", "incr", "visits") == str(count)
        node.execute("dovetail-server", "--check-ready")
