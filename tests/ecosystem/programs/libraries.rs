//! Programs from the registries of Python and Node. Each has a script in this folder, which checks the results.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::{TempDir, tail};
use dovetail_tests::programs::{Background, llama_index, node_program, python_program, run};
use dovetail_tests::{Server, Setup, each_poller, one_poller};

/// A folder of these tests.
fn folder(name: &str) -> PathBuf {
    Path::new(dovetail_tests::SOURCES).join(name)
}

/// A command that runs Python with this package, the scripts here, and the helpers of `tests/ecosystem/clients`.
fn python(package: &str) -> Result<Command> {
    python_program(
        package,
        &[
            folder("ecosystem/programs"),
            folder("ecosystem/clients/apps"),
        ],
    )
}

/// Runs a script to its end. Its first arguments are the ports of the servers.
fn check(mut command: Command, script: &str, servers: &[Server], more: &[&str]) -> Result<()> {
    command.arg(folder("ecosystem/programs").join(script));
    command.args(servers.iter().map(|server| server.port().to_string()));
    let text = run(command.args(more), b"").with_context(|| {
        let logs = servers.iter().map(|server| tail(&server.log()));
        format!(
            "the servers' logs end with:\n{}",
            logs.collect::<Vec<_>>().join("\n")
        )
    })?;
    ensure!(text.contains("all is well"), "{text}");
    Ok(())
}

fn celery_runs_jobs(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let dir = TempDir::new()?;
    let addressed = || -> Result<Command> {
        let mut command = python("celery")?;
        let address = format!("redis://127.0.0.1:{}", server.port());
        command.env("CELERY_BROKER_URL", format!("{address}/0"));
        command.env("CELERY_RESULT_BACKEND", format!("{address}/1"));
        Ok(command)
    };
    let mut worker = addressed()?;
    worker.current_dir(dir.path());
    // Threads end with the worker, processes could outlive it.
    worker.args([
        "-m",
        "celery",
        "--app=job_queue",
        "worker",
        "--pool=threads",
        "--concurrency=4",
    ]);
    let worker = Background::start(&mut worker, dir.path().join("worker.log"))?;
    check(addressed()?, "job_queue.py", &[server], &[])
        .with_context(|| format!("the worker said:\n{}", worker.output()))
}

fn rq_runs_jobs_at_their_time(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let port = server.port().to_string();
    let dir = TempDir::new()?;
    let start = |log: &str, words: &[&str]| -> Result<Background> {
        let mut command = python("rq_scheduler")?;
        command.current_dir(dir.path()).arg("-m").args(words);
        Background::start(&mut command, dir.path().join(log))
    };
    let address = format!("redis://127.0.0.1:{port}");
    let worker = start("worker.log", &["rq.cli", "worker", "--url", &address])?;
    let scheduler = [
        "rq_scheduler.scripts.rqscheduler",
        "--interval=0.1",
        "--url",
    ];
    let scheduler = start("scheduler.log", &[&scheduler[..], &[&address]].concat())?;
    check(python("rq_scheduler")?, "scheduled_jobs.py", &[server], &[]).with_context(|| {
        let worker = worker.output();
        let scheduler = scheduler.output();
        format!("the worker said:\n{worker}\nthe scheduler said:\n{scheduler}")
    })
}

fn django_caches_pages_and_keeps_sessions(setup: &Setup) -> Result<()> {
    check(
        python("django")?,
        "web_framework.py",
        &[setup.start()?],
        &[],
    )
}

fn limits_allows_exactly_the_limit(setup: &Setup) -> Result<()> {
    check(python("limits")?, "rate_limits.py", &[setup.start()?], &[])
}

fn pottery_locks_on_three_servers(setup: &Setup) -> Result<()> {
    let servers = [setup.start()?, setup.start()?, setup.start()?];
    check(python("pottery")?, "containers.py", &servers, &[])
}

fn rdbtools_reads_snapshots(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let path = dir.path().to_string_lossy().into_owned();
    let server = setup.launch().option("dir", &path).start()?;
    let snapshot = format!("{path}/dump.rdb");
    check(
        python("rdbtools")?,
        "snapshot_reader.py",
        &[server],
        &[&snapshot],
    )
}

fn redis_om_stores_and_finds_models(setup: &Setup) -> Result<()> {
    check(
        python("redis_om")?,
        "object_mapper.py",
        &[setup.start()?],
        &[],
    )
}

fn redisvl_retrieves_and_caches_by_meaning(setup: &Setup) -> Result<()> {
    check(python("redisvl")?, "retrieval.py", &[setup.start()?], &[])
}

fn redisvl_and_langchain_retrieve_with_a_real_model(setup: &Setup) -> Result<()> {
    check(
        python("langchain_redis")?,
        "hybrid_retrieval.py",
        &[setup.start()?],
        &[],
    )
}

fn llama_index_retrieves_with_a_real_model(setup: &Setup) -> Result<()> {
    let python = llama_index(&[
        folder("ecosystem/programs"),
        folder("ecosystem/clients/apps"),
    ])?;
    check(python, "llama_retrieval.py", &[setup.start()?], &[])
}

fn valkey_glide_searches(setup: &Setup) -> Result<()> {
    check(python("glide")?, "glide_search.py", &[setup.start()?], &[])
}

fn redis_py_searches(setup: &Setup) -> Result<()> {
    check(python("redis")?, "search.py", &[setup.start()?], &[])
}

fn node_redis_searches(setup: &Setup) -> Result<()> {
    check(node_program("redis")?, "search.js", &[setup.start()?], &[])
}

fn langgraph_resumes_an_agent(setup: &Setup) -> Result<()> {
    check(python("langgraph")?, "agent.py", &[setup.start()?], &[])
}

fn bull_runs_jobs(setup: &Setup) -> Result<()> {
    check(
        node_program("bull")?,
        "job_queue.js",
        &[setup.start()?],
        &[],
    )
}

fn bullmq_runs_jobs_and_their_children(setup: &Setup) -> Result<()> {
    let node = node_program("bullmq")?;
    check(node, "job_flows.js", &[setup.start()?], &[])
}

fn bullmq_loses_no_job_beside_a_cache(setup: &Setup) -> Result<()> {
    let node = node_program("bullmq")?;
    check(node, "queue_beside_cache.js", &[setup.start()?], &[])
}

fn express_servers_share_sessions(setup: &Setup) -> Result<()> {
    let node = node_program("connect-redis")?;
    check(node, "sessions.js", &[setup.start()?], &[])
}

fn socket_io_servers_share_messages(setup: &Setup) -> Result<()> {
    let node = node_program("@socket.io/redis-adapter")?;
    check(node, "messages.js", &[setup.start()?], &[])
}

one_poller!(
    bullmq_loses_no_job_beside_a_cache,
    redisvl_and_langchain_retrieve_with_a_real_model,
    llama_index_retrieves_with_a_real_model,
);

each_poller!(
    celery_runs_jobs,
    rq_runs_jobs_at_their_time,
    django_caches_pages_and_keeps_sessions,
    limits_allows_exactly_the_limit,
    pottery_locks_on_three_servers,
    rdbtools_reads_snapshots,
    redis_om_stores_and_finds_models,
    redisvl_retrieves_and_caches_by_meaning,
    redis_py_searches,
    valkey_glide_searches,
    node_redis_searches,
    langgraph_resumes_an_agent,
    bull_runs_jobs,
    bullmq_runs_jobs_and_their_children,
    express_servers_share_sessions,
    socket_io_servers_share_messages,
);
