"""Workers of a consumer group take jobs from a stream. Some are killed while they work, and no job is lost."""

import multiprocessing
import os
import signal

from checks import PATIENCE, check, connect, must_fail, until

JOBS, WORKERS, DELIVERIES = 120, 4, 3
STREAM, GROUP, DEAD_LETTERS = "jobs", "pool", "jobs:dead"

# A worker that has not acknowledged its job for so long counts as dead, and another one takes the job.
SILENT_MS = 500


def kind(job):
    """Most jobs are ordinary. Some get their first worker killed, and two kill every worker."""
    if job in (33, 77):
        return "poison"
    return {7: "killed before the work", 22: "killed after the work"}.get(job % 30, "ordinary")


class Worker:
    def __init__(self, port, name):
        self.r, self.name, self.cursor = connect(port), name, "0-0"

    def take(self):
        """A job of a dead worker, or else a new one: its id, its fields, and how often it was delivered."""
        self.cursor, left, _ = self.r.xautoclaim(STREAM, GROUP, self.name, SILENT_MS, self.cursor, count=1)
        for job_id, fields in left:
            # Nothing is found if its first worker was only slow, and has acknowledged the job meanwhile.
            for state in self.r.xpending_range(STREAM, GROUP, job_id, job_id, 1):
                return job_id, fields, state["times_delivered"]
        new = self.r.xreadgroup(GROUP, self.name, {STREAM: ">"}, count=1, block=50)
        for _, [(job_id, fields)] in new:
            return job_id, fields, 1
        return None

    def run(self):
        while True:
            taken = self.take()
            if taken is None:
                continue
            job_id, fields, delivered = taken
            if delivered > DELIVERIES:
                with self.r.pipeline() as pipe:
                    pipe.xadd(DEAD_LETTERS, fields).xack(STREAM, GROUP, job_id)
                    pipe.execute()
                continue
            self.work(int(fields["job"]), delivered == 1)
            self.r.xack(STREAM, GROUP, job_id)

    def work(self, job, is_first):
        if kind(job) == "poison":
            os.kill(os.getpid(), signal.SIGKILL)
        if kind(job) == "killed before the work" and is_first:
            self.wait_for_death()
        self.r.hincrby("done", job, 1)
        if kind(job) == "killed after the work" and is_first:
            self.wait_for_death()

    def wait_for_death(self):
        self.r.rpush("stuck", os.getpid())
        signal.pause()


def work(port, name):
    Worker(port, name).run()


class Pool:
    """Replaces dead workers, and kills those that are stuck."""

    def __init__(self, port):
        self.port, self.r, self.hired, self.workers = port, connect(port), 0, []

    def hire(self):
        arguments = (self.port, f"worker:{self.hired}")
        worker = multiprocessing.get_context("fork").Process(target=work, args=arguments, daemon=True)
        worker.start()
        self.workers.append(worker)
        self.hired += 1

    def look_after(self):
        for stuck in self.r.lpop("stuck", WORKERS) or []:
            os.kill(int(stuck), signal.SIGKILL)
        for worker in [worker for worker in self.workers if not worker.is_alive()]:
            check(worker.exitcode, -signal.SIGKILL, "how a worker ends")
            self.workers.remove(worker)
            self.hire()

    def is_done(self):
        self.look_after()
        return self.r.hlen("done") + self.r.xlen(DEAD_LETTERS) >= JOBS and not self.pending()

    def pending(self):
        return self.r.xpending(STREAM, GROUP)["pending"]

    def close(self):
        for worker in self.workers:
            worker.kill()
            worker.join(PATIENCE)


def worker_pool(ports):
    r = connect(ports[0])
    r.xgroup_create(STREAM, GROUP, id="0", mkstream=True)
    pool = Pool(ports[0])
    try:
        for _ in range(WORKERS):
            pool.hire()
        for job in range(JOBS):
            r.xadd(STREAM, {"job": job})
        until(pool.is_done, "all jobs")
    finally:
        pool.close()
    done = {int(job): int(times) for job, times in r.hgetall("done").items()}
    dead = [int(fields["job"]) for _, fields in r.xrange(DEAD_LETTERS)]

    def no_job_is_lost(jobs):
        check(sorted(jobs), list(range(JOBS)), "jobs that are done, and dead letters")

    no_job_is_lost([*done, *dead])
    check(sorted(dead), [33, 77], "dead letters")
    twice = [job for job in range(JOBS) if kind(job) == "killed after the work"]
    check([job for job in twice if done[job] < 2], [], "jobs whose worker died before it could acknowledge them")
    killed = pool.hired - WORKERS
    assert killed >= 8 + 2 * DELIVERIES, f"only {killed} workers were replaced"
    check(r.xinfo_groups(STREAM)[0]["lag"], 0, "jobs that nobody has taken")
    must_fail(lambda: no_job_is_lost([*done][1:] + dead), "a job that is lost")
